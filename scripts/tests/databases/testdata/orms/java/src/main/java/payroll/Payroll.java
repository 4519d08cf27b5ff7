package payroll;

import fencepost.client.Lease;
import fencepost.spring.Leased;
import jakarta.persistence.EntityManager;
import java.time.Instant;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The job of the Spring guide, with a period of a second. It tells the test where it is. */
@Service
public class Payroll {
    private final EntityManager entities;
    private final Reporter test;

    Payroll(EntityManager entities, Reporter test) {
        this.entities = entities;
        this.test = test;
    }

    @Scheduled(cron = "* * * * * *")
    @Leased(value = "payroll", oncePer = "1s", waitUpTo = "10m")
    @Transactional
    public void pay() {
        Lease lease = Lease.current().orElseThrow();
        Instant period = lease.onceRun().orElseThrow().period().orElseThrow();
        long token = lease.token();
        test.report("before the first statement", token);
        entities.persist(new Payment("attempt", token)); // the unique period does not protect this one
        if (entities.find(PaidPeriod.class, period) != null) {
            test.report("repeat", token);
            return;
        }
        entities.persist(new PaidPeriod(period));
        entities.persist(new Payment("first " + period, token));
        test.report("in a transaction", token);
        entities.persist(new Payment("second " + period, token));
        entities.flush();
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                test.report("after the commit", token);
            }
        });
        test.report("before a commit", token);
    }
}

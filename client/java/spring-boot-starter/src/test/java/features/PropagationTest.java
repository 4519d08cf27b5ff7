package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.jdbc.StaleTokenException;
import fencepost.junit.FencepostExtension;
import fencepost.spring.Leased;
import fencepost.springtest.Entry;
import fencepost.testsupport.NeedsPostgres;
import jakarta.persistence.EntityManager;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfigurationPackage;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Jobs that are called from Spring's transactional scopes, and from their listeners. */
@NeedsPostgres
@Tag("costly")
class PropagationTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static ConfigurableApplicationContext app;
    private static Jobs jobs;
    private static JdbcTemplate jdbc;

    @Configuration
    @EnableAutoConfiguration
    @AutoConfigurationPackage(basePackageClasses = Entry.class)
    @EnableSchedulerLock(defaultLockAtMostFor = "1h")
    @Import(Jobs.class)
    static class Shop {
    }

    record Event(String listener, Runnable work) {
    }

    static class Jobs {
        @Leased("job")
        public void plain(Runnable work) {
            work.run();
        }

        @Leased("job")
        @Transactional
        public void required(Runnable work) {
            work.run();
        }

        @Leased("job")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void requiresNew(Runnable work) {
            work.run();
        }

        @Leased("job")
        @Transactional(propagation = Propagation.NOT_SUPPORTED)
        public void notSupported(Runnable work) {
            work.run();
        }

        @Leased(value = "job", resources = {"lease:job", "entries"})
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void withAnotherResource(Runnable work) {
            work.run();
        }

        @SchedulerLock(name = "job")
        public void legacy(Runnable work) {
            work.run();
        }

        @TransactionalEventListener(condition = "#event.listener == 'after'")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        @Leased("job")
        public void after(Event event) {
            event.work().run();
        }

        @TransactionalEventListener(condition = "#event.listener == 'before'", phase = TransactionPhase.BEFORE_COMMIT)
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        @Leased("job")
        public void before(Event event) {
            event.work().run();
        }

        @TransactionalEventListener(condition = "#event.listener == 'bare'")
        @Leased("job")
        public void bare(Event event) {
            event.work().run();
        }

        @TransactionalEventListener(condition = "#event.listener == 'shedlock'")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        @SchedulerLock(name = "job")
        public void shedlock(Event event) {
            event.work().run();
        }

        @TransactionalEventListener(condition = "#event.listener == 'unleased'")
        public void unleased(Event event) {
            event.work().run();
        }
    }

    @BeforeAll
    static void start() {
        app = SpringApplication.run(Shop.class, "--spring.datasource.url=" + URL, "--spring.datasource.username=app",
                "--spring.flyway.enabled=false", "--spring.liquibase.enabled=false", "--fencepost.ttl=1h", "--logging.level.root=warn");
        jobs = app.getBean(Jobs.class);
        jdbc = app.getBean(JdbcTemplate.class);
    }

    @AfterAll
    static void stop() {
        app.close();
    }

    @BeforeEach
    void empty() {
        Databases.empty(URL);
    }

    private static void within(Propagation propagation, Runnable work) {
        var template = new TransactionTemplate(app.getBean(PlatformTransactionManager.class));
        template.setPropagationBehavior(propagation.value());
        template.executeWithoutResult(status -> work.run());
    }

    /** Uses both kinds of resource that Spring binds to a thread. */
    private static void write(String label) {
        app.getBean(EntityManager.class).createNativeQuery("SELECT 1").getSingleResult();
        jdbc.update(Databases.insert(label));
    }

    private static void writeLate() {
        Databases.replace(FENCEPOST, URL, "job");
        write("late");
    }

    private static void runsTwiceAndIsFenced(Consumer<Runnable> caller, Consumer<Runnable> job) {
        Databases.empty(URL);
        caller.accept(() -> {
            job.accept(() -> write("first"));
            job.accept(() -> write("second"));
            write("caller");
            job.accept(() -> write("third"));
            assertThatThrownBy(() -> job.accept(PropagationTest::writeLate)).hasStackTraceContaining("StaleTokenException");
            write("caller");
        });
        assertThat(Databases.labels(URL)).containsExactly("first", "second", "caller", "third", "caller");
        assertThat(TransactionSynchronizationManager.getResourceMap()).isEmpty();
        assertThat(app.getBean(HikariDataSource.class).getHikariPoolMXBean().getActiveConnections()).isZero();
    }

    @ParameterizedTest
    @EnumSource(names = {"SUPPORTS", "NOT_SUPPORTED", "NEVER"})
    void everyJobRunsInAScopeWithoutATransaction(Propagation caller) {
        List.<Consumer<Runnable>>of(jobs::plain, jobs::required, jobs::requiresNew, jobs::notSupported, jobs::legacy)
                .forEach(job -> runsTwiceAndIsFenced(work -> within(caller, work), job));
    }

    @ParameterizedTest
    @EnumSource(names = {"REQUIRED", "REQUIRES_NEW", "NESTED", "MANDATORY"})
    void onlyAJobThatSuspendsATransactionRunsInsideOne(Propagation propagation) {
        Propagation outer = propagation == Propagation.MANDATORY ? Propagation.REQUIRED : Propagation.SUPPORTS;
        Consumer<Runnable> caller = work -> within(outer, () -> within(propagation, work));
        for (Consumer<Runnable> job : List.<Consumer<Runnable>>of(jobs::plain, jobs::required, jobs::legacy)) {
            assertThatThrownBy(() -> caller.accept(() -> job.accept(() -> write("never")))).hasMessageContaining("outside any transaction");
        }
        runsTwiceAndIsFenced(caller, jobs::requiresNew);
        runsTwiceAndIsFenced(caller, jobs::notSupported);
    }

    @Test
    void aJobRunsBesideATransactionThatItsCallerHasSuspended() {
        runsTwiceAndIsFenced(work -> within(Propagation.REQUIRED, () -> {
            jdbc.execute("SELECT 1");
            within(Propagation.NOT_SUPPORTED, work);
        }), jobs::required);
    }

    @Test
    void aJobKeepsOneConnectionIfItsCallerWould() {
        within(Propagation.SUPPORTS, () -> jobs.plain(() -> {
            jdbc.execute("SELECT 1");
            assertThat(TransactionSynchronizationManager.hasResource(jdbc.getDataSource())).isTrue();
        }));
    }

    @ParameterizedTest
    @ValueSource(strings = {"after", "before", "bare", "shedlock"})
    void aTransactionalListenerRunsAndIsFenced(String listener) {
        AtomicReference<RuntimeException> refusal = new AtomicReference<>();
        within(Propagation.REQUIRED, () -> {
            write("publisher");
            app.publishEvent(new Event(listener, () -> write("first")));
            app.publishEvent(new Event(listener, () -> write("second")));
        });
        Runnable publishLate = () -> within(Propagation.REQUIRED, () -> app.publishEvent(new Event(listener, () -> {
            try {
                writeLate();
            } catch (RuntimeException e) {
                refusal.set(e);
                throw e;
            }
        })));
        if (listener.equals("before")) {
            assertThatThrownBy(publishLate::run).isInstanceOf(StaleTokenException.class);
        } else {
            publishLate.run();
        }
        assertThat(refusal.get()).hasStackTraceContaining("StaleTokenException");
        assertThat(Databases.labels(URL)).containsExactly("publisher", "first", "second");
    }

    @Test
    void aJobWithItsOwnTransactionMayAddAResourceToItsCallersLease() {
        jobs.required(() -> {
            write("caller");
            jobs.withAnotherResource(() -> write("first"));
            jobs.withAnotherResource(() -> write("second"));
            write("caller");
        });
        assertThat(Databases.labels(URL)).containsExactly("caller", "first", "second", "caller");
    }

    @Test
    void aListenersJobHasItsOwnTransactionAlsoIfThePublisherHasTheLease() {
        Runnable failing = () -> {
            write("rolled back");
            throw new IllegalStateException("the job fails");
        };
        jobs.required(() -> app.publishEvent(new Event("unleased", () -> {
            jobs.required(() -> write("committed"));
            assertThatThrownBy(() -> jobs.required(failing)).hasMessage("the job fails");
        })));
        assertThat(Databases.labels(URL)).containsExactly("committed");
    }

    @Test
    void aListenerMayReadAndThenCallAJob() {
        within(Propagation.REQUIRED, () -> app.publishEvent(new Event("unleased", () -> {
            jdbc.execute("SELECT 1");
            jobs.required(() -> write("a"));
        })));
        assertThat(Databases.labels(URL)).containsExactly("a");
    }
}

package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.junit.FencepostExtension;
import fencepost.testsupport.NeedsPostgres;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;

/** A fleet in a rolling deployment: one application has only ShedLock's JDBC provider, one has both, and one has only fencepost. */
@NeedsPostgres
class SchedulerLockTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static AnnotationConfigApplicationContext before;
    private static AnnotationConfigApplicationContext during;
    private static AnnotationConfigApplicationContext after;

    @Configuration
    @EnableTransactionManagement // coming first, it would be outside the lock
    static class Transactions {
        @Bean
        DataSource dataSource() {
            return Databases.pool(URL);
        }

        @Bean
        JdbcTransactionManager transactionManager(DataSource dataSource) {
            return new JdbcTransactionManager(dataSource);
        }
    }

    @Configuration
    @EnableSchedulerLock(defaultLockAtMostFor = "1h")
    @Import(Job.class)
    static class Locks {
    }

    @Configuration
    static class FormerProvider {
        @Bean
        LockProvider lockProvider(DataSource dataSource) {
            return new JdbcTemplateLockProvider(dataSource);
        }
    }

    static class Job {
        private final JdbcTemplate jdbc;

        Job(DataSource dataSource) {
            jdbc = new JdbcTemplate(dataSource);
        }

        @SchedulerLock(name = "nightly")
        @Transactional
        public void run(Runnable before, String label) {
            before.run();
            jdbc.update(Databases.insert(label));
        }
    }

    @BeforeAll
    static void start() {
        Databases.admin(URL).execute(
                "CREATE TABLE shedlock (name varchar(64) PRIMARY KEY, lock_until timestamp, locked_at timestamp, locked_by varchar(255))");
        before = new AnnotationConfigApplicationContext(Transactions.class, Locks.class, FormerProvider.class);
        during = withFencepost(Transactions.class, Locks.class, FormerProvider.class);
        after = withFencepost(Transactions.class, Locks.class);
    }

    private static AnnotationConfigApplicationContext withFencepost(Class<?>... classes) {
        return StartUpTest.start(new AnnotationConfigApplicationContext(), FENCEPOST.endpoint(), context -> context.register(classes),
                "fencepost.shedlock.resources.nightly=entries");
    }

    @AfterAll
    static void stop() {
        List.of(before, during, after).forEach(AnnotationConfigApplicationContext::close);
    }

    @BeforeEach
    void empty() {
        Databases.empty(URL);
    }

    private static boolean runs(AnnotationConfigApplicationContext app) {
        AtomicBoolean ran = new AtomicBoolean();
        return Databases.elsewhere(() -> {
            app.getBean(Job.class).run(() -> ran.set(true), "other");
            return ran.get();
        });
    }

    @Test
    void neighboursInTheDeploymentExcludeEachOther() {
        for (var pair : List.of(List.of(before, during), List.of(during, before), List.of(during, after), List.of(after, during))) {
            pair.get(0).getBean(Job.class).run(() -> assertThat(runs(pair.get(1))).isFalse(), "holder");
            assertThat(runs(pair.get(1))).isTrue();
        }
        assertThat(Databases.labels(URL)).containsExactly("holder", "other", "holder", "other", "holder", "other", "holder", "other");
    }

    /** This is the control: it is why the step with both providers can't be left out. */
    @Test
    void withoutTheMiddleStepBothRun() {
        before.getBean(Job.class).run(() -> assertThat(runs(after)).isTrue(), "holder");

        assertThat(Databases.labels(URL)).containsExactly("other", "holder");
    }

    @Test
    void aReplacedJobIsRefusedAndStillFreesTheFormerLock() {
        Runnable replace = () -> Databases.replace(FENCEPOST, URL, "nightly", "entries");
        assertThatThrownBy(() -> during.getBean(Job.class).run(replace, "late")).hasStackTraceContaining("StaleTokenException");

        assertThat(runs(before)).isTrue();
        assertThat(Databases.labels(URL)).containsExactly("other");
    }

    @Test
    void anExtensionReachesTheFormerProvider() {
        String days = "SELECT extract(day FROM lock_until - locked_at) FROM shedlock";
        during.getBean(Job.class).run(() -> {
            LockExtender.extendActiveLock(Duration.ofDays(3), Duration.ZERO);
            assertThat(Databases.admin(URL).queryForObject(days, Integer.class)).isEqualTo(3);
        }, "a");

        assertThat(Databases.labels(URL)).containsExactly("a");
        assertThat(runs(before)).isTrue();
    }
}

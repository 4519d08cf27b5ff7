package features;

import static features.Databases.LONG;
import static java.time.Duration.ZERO;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.client.Fencepost;
import fencepost.client.LeaseLostException;
import fencepost.client.OutcomeUnknownException;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.StaleTokenException;
import fencepost.junit.FencepostExtension;
import fencepost.shedlock.FencepostLockProvider;
import fencepost.spring.Leased;
import fencepost.testsupport.NeedsPostgres;
import jakarta.annotation.PostConstruct;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.jms.annotation.JmsListener;
import org.springframework.messaging.handler.annotation.MessageMapping;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Controller;
import org.springframework.transaction.support.TransactionTemplate;

/** Set-ups in which a job could seem to work, while it runs without its lease, never runs, or loses its writes. */
@NeedsPostgres
class SilentMistakesTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static final AtomicInteger UNLEASED_RUNS = new AtomicInteger();

    static class Jobs {
        @Leased("job")
        public void run(Runnable work) {
            work.run();
        }

        @Leased(value = "job", oncePer = "1d")
        public void runOnce(Runnable work) {
            work.run();
        }
    }

    static class AfterConstruction {
        @PostConstruct
        @Leased("job")
        public void run() {
            UNLEASED_RUNS.incrementAndGet();
        }
    }

    static class Initializing implements InitializingBean {
        @Override
        @Leased("job")
        public void afterPropertiesSet() {
            UNLEASED_RUNS.incrementAndGet();
        }
    }

    static class Plain {
        @Leased("job")
        public void run() {
            UNLEASED_RUNS.incrementAndGet();
        }
    }

    static class Circular {
        @Autowired
        Circular self;

        @Scheduled(cron = "-")
        @Leased("job")
        public void run() {
        }
    }

    static class LazilyCircular {
        @Lazy
        @Autowired
        LazilyCircular self;

        @Scheduled(cron = "-")
        @Leased("job")
        public void run() {
        }
    }

    static class Listening {
        @JmsListener(destination = "orders")
        @Leased("job")
        public void run() {
        }
    }

    static class CircularListener extends Listening {
        @Autowired
        CircularListener self;
    }

    static class CircularListenerOfTwoQueues {
        @Autowired
        CircularListenerOfTwoQueues self;

        @JmsListener(destination = "orders")
        @JmsListener(destination = "refunds")
        @Leased("job")
        public void run() {
        }
    }

    static class CircularController {
        @Autowired
        CircularController self;

        @MessageMapping("orders")
        @Leased("job")
        public void run() {
        }
    }

    @Retention(RetentionPolicy.RUNTIME)
    @MessageMapping("orders")
    @interface OrdersMapping {
    }

    @Controller
    static class CircularControllerWithOwnMapping {
        @Autowired
        CircularControllerWithOwnMapping self;

        @OrdersMapping
        @Leased("job")
        public void run() {
        }
    }

    @Controller
    static class CircularListeningController extends Listening {
        @Autowired
        CircularListeningController self;
    }

    static class Named {
        @Leased("${lease}")
        public void run(Object customer) {
        }
    }

    @Configuration
    static class OwnProvider {
        @Bean
        LockProvider provider(Fencepost client) {
            return FencepostLockProvider.builder(client).ttl(LONG).build();
        }
    }

    @BeforeEach
    void empty() {
        Databases.empty(URL);
    }

    private static AnnotationConfigApplicationContext start(Consumer<AnnotationConfigApplicationContext> beans, String... properties) {
        return StartUpTest.start(new AnnotationConfigApplicationContext(), FENCEPOST.endpoint(), beans, properties);
    }

    private static AnnotationConfigApplicationContext start(Class<?> bean, String... properties) {
        return start(context -> context.register(bean), properties);
    }

    private static AnnotationConfigApplicationContext startJobs(DataSource dataSource) {
        return start(context -> {
            context.register(Jobs.class);
            context.registerBean("dataSource", DataSource.class, () -> dataSource);
        });
    }

    private static DataSource pool() {
        return Databases.admin(URL).getDataSource();
    }

    private static void inTransaction(DataSource dataSource, Runnable work) {
        new TransactionTemplate(new JdbcTransactionManager(dataSource)).executeWithoutResult(status -> work.run());
    }

    @Test
    void anInitMethodIsRefusedBeforeItRuns() {
        for (Class<?> job : List.of(AfterConstruction.class, Initializing.class)) {
            assertThatThrownBy(() -> start(job)).hasMessageContainingAll(job.getName(), "without its proxy");
        }
        assertThatThrownBy(() -> start(context -> context.registerBean(Plain.class, bean -> bean.setInitMethodName("run"))))
                .hasMessageContaining("without its proxy");
        assertThat(UNLEASED_RUNS).hasValue(0);
    }

    @Test
    void aScheduledJobInACycleIsRefused() {
        assertThatThrownBy(() -> start(Circular.class)).hasMessageContaining("circular reference");
        start(LazilyCircular.class).close();
    }

    @Test
    void aMessageListenerInACycleIsRefused() {
        assertThatThrownBy(() -> start(CircularListener.class)).hasMessageContaining("its listener container would call it without");
        assertThatThrownBy(() -> start(CircularListenerOfTwoQueues.class)).hasMessageContaining("its listener container would call it without");
        start(Listening.class).close();
        start(CircularController.class).close();
    }

    @Test
    void aControllersOwnMappingIsNoListener() {
        start(CircularControllerWithOwnMapping.class).close();
        assertThatThrownBy(() -> start(CircularListeningController.class)).hasMessageContaining("its listener container would call it without");
    }

    @Test
    void aNameThatCannotWorkIsRefused() {
        for (String name : List.of("a/#{customer}", "#{customer.id}", "#{@clock.zone}", "a/#customer", "a//b", "a/", "../#{#p0}", "a ")) {
            assertThatThrownBy(() -> start(Named.class, "lease=" + name), name).hasMessageContaining("@Leased can't work");
        }
        start(Named.class, "lease=queue #1/#{#customer.id}/#{T(Math).abs(-1)}").close();
    }

    @Test
    void theApplicationsOwnFencepostProviderIsNotTakenForTheFormerOne() {
        try (var app = start(OwnProvider.class)) {
            app.getBean(LockProvider.class).lock(new LockConfiguration(ClockProvider.now(), "own", LONG, ZERO)).orElseThrow().unlock();
        }
    }

    @Test
    void aTransactionAwareProxyMustBeOutsideTheFence() {
        assertThatThrownBy(() -> startJobs(new TransactionAwareDataSourceProxy(pool()))).hasMessageContaining("fence its target");

        try (var app = startJobs(new TransactionAwareDataSourceProxy(new FencedDataSource(pool())))) {
            DataSource dataSource = app.getBean(DataSource.class);
            Runnable write = () -> inTransaction(dataSource, () -> new JdbcTemplate(dataSource).update(Databases.insert("a")));
            app.getBean(Jobs.class).run(write);
            assertThatThrownBy(() -> app.getBean(Jobs.class).run(() -> {
                Databases.replace(FENCEPOST, URL, "job");
                write.run();
            })).isInstanceOf(StaleTokenException.class);
        }
        assertThat(Databases.labels(URL)).containsExactly("a");
    }

    @Test
    void aPeriodIsNotRecordedInsideATransactionThatMayStillRollBack() {
        try (var app = startJobs(pool())) {
            Jobs jobs = app.getBean(Jobs.class);
            AtomicInteger runs = new AtomicInteger();
            Runnable once = () -> jobs.runOnce(runs::getAndIncrement);
            assertThatThrownBy(() -> jobs.run(() -> inTransaction(app.getBean(DataSource.class), once)))
                    .hasMessageContaining("outside any transaction");
            jobs.run(once);
            assertThat(runs).hasValue(1);
        }
    }

    @Test
    void anUnknownOutcomeIsNotReportedAsALoss() {
        var unknown = new OutcomeUnknownException("put: outcome unknown", new LeaseLostException("job", 1, "deadline", null));
        try (var app = start(Jobs.class)) {
            assertThatThrownBy(() -> app.getBean(Jobs.class).run(() -> {
                throw unknown;
            })).isSameAs(unknown);
        }
    }
}

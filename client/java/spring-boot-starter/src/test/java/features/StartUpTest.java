package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.client.Lease;
import fencepost.junit.FencepostExtension;
import fencepost.spring.FencepostAutoConfiguration;
import fencepost.spring.Leased;
import fencepost.testsupport.NeedsPostgres;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.SmartClassLoader;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.util.ReflectionUtils;

/** A wrong set-up fails at the start, with its cause. The contexts have only the starter's auto-configuration, to be quick. */
class StartUpTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String NO_GUARD = Databases.postgresWithoutGuard();

    static class Good {
        @Leased("job")
        public void run(Runnable work) {
            work.run();
        }
    }

    static class Private {
        @Leased("job")
        private void run() {
        }
    }

    static class Final {
        @Leased("job")
        public final void run() {
        }
    }

    static class Static {
        @Leased("job")
        public static void run() {
        }
    }

    static class Deferred {
        @Leased("job")
        public CompletableFuture<Void> run() {
            return CompletableFuture.completedFuture(null);
        }
    }

    static class Misspelt {
        @Leased("job/#{#costumer.id}")
        public void run(Object customer) {
        }
    }

    static class ShortTtl {
        @Leased(value = "job", ttl = "1ms")
        public void run() {
        }
    }

    static class OnceWithResult {
        @Leased(value = "job", oncePer = "1d")
        public int run() {
            return 1;
        }
    }

    static class WithResources {
        @Leased(value = "job", resources = "orders")
        public void run() {
        }
    }

    /** Starts a context. It does not see the ShedLock provider, like an application without that dependency. */
    private static AnnotationConfigApplicationContext start(Consumer<AnnotationConfigApplicationContext> beans, String... properties) {
        AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
        context.setClassLoader(new WithoutShedLock());
        return start(context, FENCEPOST.endpoint(), beans, properties);
    }

    static AnnotationConfigApplicationContext start(
            AnnotationConfigApplicationContext context, String endpoint,
            Consumer<AnnotationConfigApplicationContext> beans, String... properties) {
        Map<String, Object> values = new HashMap<>(Map.of("fencepost.endpoints", endpoint, "fencepost.ttl", "1h"));
        for (String property : properties) {
            String[] pair = property.split("=", 2);
            values.put(pair[0], pair[1]);
        }
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", values));
        beans.accept(context);
        context.register(FencepostAutoConfiguration.class);
        context.refresh();
        return context;
    }

    static final class WithoutShedLock extends ClassLoader implements SmartClassLoader {
        @Override
        protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
            if (name.contains(".shedlock.")) {
                throw new ClassNotFoundException(name);
            }
            return super.loadClass(name, resolve);
        }

        @Override
        public ClassLoader getOriginalClassLoader() {
            return getParent();
        }
    }

    private static Consumer<AnnotationConfigApplicationContext> jobWith(Class<?> job, String dataSource, String url) {
        return context -> {
            context.register(job);
            context.registerBean(dataSource, DataSource.class, () -> new DriverManagerDataSource(url, "app", ""));
        };
    }

    /** Returns the status of a health object, whose class depends on Boot's version. */
    static String status(Object health) {
        return new BeanWrapperImpl(health).getPropertyValue("status").toString();
    }

    @Test
    void aMethodThatCannotBeLeasedIsNamed() {
        Map.of(Private.class, "it is private", Final.class, "it is final", Static.class, "it is static", Deferred.class, "add @Async",
                Misspelt.class, "no argument #costumer", ShortTtl.class, "100", OnceWithResult.class, "must return void",
                WithResources.class, "no data source is fenced").forEach((job, cause) -> {
                    for (boolean lazy : List.of(false, true)) {
                        assertThatThrownBy(() -> start(context -> context.registerBean(job, bean -> bean.setLazyInit(lazy))))
                                .hasMessageContainingAll(job.getName() + ".run", cause);
                    }
                });
    }

    @Test
    @NeedsPostgres
    void aMissingGuardNamesTheCommand() {
        assertThatThrownBy(() -> start(jobWith(Good.class, "dataSource", NO_GUARD)))
                .hasMessageContaining("fencepost guard sql --dialect postgres");
    }

    @Test
    @NeedsPostgres
    void anUnknownDataSourceIsNamed() {
        assertThatThrownBy(() -> start(jobWith(Good.class, "shop", Databases.postgres()), "fencepost.fence.data-sources=shop,sohp"))
                .hasMessageContainingAll("'sohp'", "[shop]");
        assertThatThrownBy(() -> start(jobWith(Good.class, "shop", Databases.postgres())))
                .hasMessageContainingAll("fencepost.fence.data-sources", "[shop]");
    }

    @Test
    @NeedsPostgres
    void anApplicationMayDoWithoutTheGuard() {
        start(jobWith(Object.class, "dataSource", NO_GUARD)).close();
        try (var app = start(jobWith(Good.class, "dataSource", NO_GUARD), "fencepost.fence.data-sources=")) {
            app.getBean(Good.class).run(() -> assertThat(Lease.current()).isPresent());
        }
    }

    @Test
    void anOutageShowsInTheHealthAndDoesNotStopTheStart() throws IOException {
        try (ServerSocket silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
                var app = start(context -> context.register(Good.class), "fencepost.endpoints=http://127.0.0.1:" + silent.getLocalPort())) {
            Object indicator = app.getBean("fencepostHealthIndicator");
            var health = ReflectionUtils.findMethod(indicator.getClass().getInterfaces()[0], "health");
            assertThat(status(ReflectionUtils.invokeMethod(health, indicator))).isEqualTo("DOWN");
        }
        try (var app = start(context -> { }, "management.health.fencepost.enabled=false")) {
            assertThat(app.containsBean("fencepostHealthIndicator")).isFalse();
        }
    }

    @Test
    void theClientOutlivesAnExecutorThatWaitsForItsJobs() throws Exception {
        CompletableFuture<Void> begun = new CompletableFuture<>();
        ThreadPoolTaskExecutor executor = new ThreadPoolTaskExecutor();
        executor.setWaitForTasksToCompleteOnShutdown(true);
        executor.setAwaitTerminationSeconds(120);
        Future<?> job;
        try (var app = start(context -> {
            context.registerBean(ThreadPoolTaskExecutor.class, () -> executor);
            context.register(Good.class);
        })) {
            Good good = app.getBean(Good.class);
            job = executor.submit(() -> good.run(() -> {
                begun.complete(null);
                Databases.await("the executor is being destroyed", executor.getThreadPoolExecutor()::isShutdown);
                Lease.current().orElseThrow().check();
            }));
            begun.get(2, TimeUnit.MINUTES);
        }
        job.get();
    }
}

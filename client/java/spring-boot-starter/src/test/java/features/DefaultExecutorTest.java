package features;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.runAsync;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.junit.FencepostExtension;
import fencepost.spring.Leased;
import fencepost.testsupport.NeedsPostgres;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.scheduling.annotation.Async;

/** Jobs that use CompletableFuture's default executor, which no fence reaches. */
@NeedsPostgres
class DefaultExecutorTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();

    @Async
    static class Plain {
        @Leased("job")
        public CompletableFuture<String> run() {
            return supplyAsync(() -> "paid");
        }
    }

    static class Inherited extends Plain {
    }

    @Async
    static class Chained {
        @Leased("job")
        public Future<?> run(List<String> orders) {
            if (orders.isEmpty()) {
                return completedFuture(null);
            }
            return runAsync(orders::clear).thenApply(nothing -> "paid").thenAccept(orders::add);
        }
    }

    static class LaterStage {
        @Leased("job")
        public Object run(Executor executor) {
            return supplyAsync(() -> "paid", executor).thenApplyAsync(String::trim);
        }
    }

    @Async
    static class Harmless {
        private Future<?> background;

        @Leased("job")
        public Future<String> run() {
            return completedFuture(supplyAsync(() -> "paid").join());
        }

        @Leased("job")
        public Future<String> run(Executor executor) {
            return supplyAsync(() -> "paid", executor);
        }

        public Future<String> run(String unleased) {
            return supplyAsync(unleased::trim);
        }

        @Leased("job")
        public Future<String> dropping(Runnable mail) {
            runAsync(mail::run);
            return completedFuture("paid");
        }

        @Leased("job")
        public Future<String> keeping(Runnable mail) {
            background = runAsync(mail);
            return completedFuture("paid");
        }
    }

    @ParameterizedTest
    @ValueSource(classes = {Plain.class, Inherited.class, Chained.class, LaterStage.class})
    void returningItsTaskStopsTheStart(Class<?> job) {
        assertThatThrownBy(() -> Contexts.start(FENCEPOST, Contexts.with(Databases.pool(URL), job)))
                .hasMessageContainingAll(".run", "default executor", "LeaseTaskDecorator");
    }

    @Test
    void otherUsesAreLeftAlone() {
        Databases.empty(URL);
        try (var app = Contexts.start(FENCEPOST, Contexts.with(Databases.pool(URL), Harmless.class))) {
            assertThat(app.getBean(Harmless.class).run()).isDone();
        }
    }

    @Test
    void withoutAFenceTheLeaseIsEnough() {
        try (var app = Contexts.start(FENCEPOST, context -> context.register(Plain.class))) {
            assertThat(app.getBean(Plain.class).run()).isCompletedWithValue("paid");
        }
    }
}

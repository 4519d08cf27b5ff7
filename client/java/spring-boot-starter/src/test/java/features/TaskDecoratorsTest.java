package features;

import static org.assertj.core.api.Assertions.assertThat;

import fencepost.client.Lease;
import fencepost.junit.FencepostExtension;
import fencepost.spring.LeaseTaskDecorator;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.task.TaskExecutionAutoConfiguration;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.task.TaskDecorator;
import org.springframework.core.task.support.CompositeTaskDecorator;

/** Our decorator beside one of the application. */
@ExtendWith(OutputCaptureExtension.class)
class TaskDecoratorsTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static void register(AnnotationConfigApplicationContext context, String winner) {
        TaskDecorator tracing = task -> task;
        context.register(TaskExecutionAutoConfiguration.class, Contexts.Runner.class);
        if (winner.equals("composite")) {
            context.registerBean(TaskDecorator.class, () -> new CompositeTaskDecorator(List.of(tracing, new LeaseTaskDecorator())));
            return;
        }
        context.registerBean("tracing", TaskDecorator.class, () -> tracing, bean -> bean.setPrimary(winner.equals("tracing")));
        context.registerBean("ours", TaskDecorator.class, LeaseTaskDecorator::new, bean -> bean.setPrimary(winner.equals("ours")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"neither", "tracing", "ours", "composite"})
    void theStartWarnsJustIfBootsExecutorDropsTheLease(String winner, CapturedOutput log) {
        AtomicBoolean dropped = new AtomicBoolean();
        try (var app = Contexts.start(FENCEPOST, context -> register(context, winner), "fencepost.fence.data-sources=")) {
            Executor executor = app.getBean("applicationTaskExecutor", Executor.class);
            app.getBean(Contexts.Runner.class)
                    .run(() -> CompletableFuture.runAsync(() -> dropped.set(Lease.current().isEmpty()), executor).join());
        }
        boolean boot3 = SpringBootVersion.getVersion().startsWith("3.");
        assertThat(dropped.get()).isEqualTo(boot3 && List.of("neither", "tracing").contains(winner));
        assertThat(log.getAll().contains("new CompositeTaskDecorator")).isEqualTo(dropped.get());
    }
}

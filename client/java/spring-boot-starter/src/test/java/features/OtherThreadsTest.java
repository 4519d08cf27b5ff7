package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.junit.FencepostExtension;
import fencepost.spring.LeaseTaskDecorator;
import fencepost.spring.Leased;
import fencepost.testsupport.NeedsPostgres;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.context.request.async.WebAsyncTask;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;

/** Work that a job hands to another thread, or returns to its caller. */
@NeedsPostgres
@ExtendWith(OutputCaptureExtension.class)
class OtherThreadsTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static final SimpleAsyncTaskExecutor DECORATED = new SimpleAsyncTaskExecutor();
    private static AnnotationConfigApplicationContext app;
    private static Jobs jobs;

    @EnableAsync
    static class Jobs {
        @Async
        @Leased("job")
        public Future<?> async(Supplier<Future<?>> work) {
            return work.get();
        }

        @Leased("#{#name}")
        public Object call(String name, Supplier<Object> work) {
            return work.get();
        }

        @Leased("job")
        public Stream<Integer> stream(Stream<Integer> result) {
            return result;
        }
    }

    record Writing(String label) implements Callable<Integer> {
        @Override
        public Integer call() {
            return write(label);
        }
    }

    record Ready(Object call) implements Callable<Object> { }

    record Total(long cents) implements Callable<String> {
        @Override
        public String call() {
            return cents / 100.0 + " of " + Math.max(cents, 100_000L);
        }
    }

    static class Returning<T> {
        @Leased("job")
        public T run() {
            return null;
        }
    }

    @BeforeAll
    static void start() {
        DECORATED.setTaskDecorator(new LeaseTaskDecorator());
        app = Contexts.start(FENCEPOST, Contexts.with(Databases.pool(URL), Jobs.class));
        jobs = app.getBean(Jobs.class);
    }

    @AfterAll
    static void stop() {
        app.close();
    }

    @BeforeEach
    void empty() {
        Databases.empty(URL);
    }

    private static int write(String label) {
        return new JdbcTemplate(app.getBean(DataSource.class)).update(Databases.insert(label));
    }

    /** Returns a task that runs its work only after the current thread's method has returned, and checks that the lease is held. */
    private static Runnable afterTheReturn(Runnable work) {
        Thread job = Thread.currentThread();
        return () -> {
            Databases.await("the job waits for its future",
                    () -> Stream.of(job.getStackTrace()).anyMatch(frame -> frame.toString().contains("DeferredWork.await(")));
            assertThat(FENCEPOST.client().lease("job").tryAcquire()).isEmpty();
            work.run();
        };
    }

    @Test
    void aFutureOfADecoratedExecutorIsLeasedAndFencedUntilItIsDone() throws Exception {
        jobs.async(() -> CompletableFuture.runAsync(afterTheReturn(() -> write("a")), DECORATED)).get();
        Future<?> late = jobs.async(() -> CompletableFuture.runAsync(afterTheReturn(() -> {
            Databases.replace(FENCEPOST, URL, "job");
            write("late");
        }), DECORATED));

        assertThatThrownBy(late::get).hasCauseInstanceOf(LeaseLostException.class);
        assertThat(Databases.labels(URL)).containsExactly("a");
    }

    @Test
    void anyOtherFutureKeepsTheLeaseAndGetsOneWarning(CapturedOutput log) throws Exception {
        jobs.async(() -> CompletableFuture.runAsync(afterTheReturn(() -> write("a")))).get();
        jobs.async(() -> new SimpleAsyncTaskExecutor().submit(afterTheReturn(() -> write("b")))).get();
        assertThat(Databases.labels(URL)).containsExactly("a", "b");
        assertThat(log.getAll().lines()).filteredOn(line -> line.contains("Jobs.async returns a future")).hasSize(1);
    }

    @Test
    void anUnfencedFutureThatOutlivesItsLeaseIsLogged(CapturedOutput log) {
        CompletableFuture<String> task = new CompletableFuture<>();
        Future<?> call = new SimpleAsyncTaskExecutor().submit(() -> jobs.call("job", () -> task));
        Databases.await("the job waits for its future", () -> task.getNumberOfDependents() > 0);
        FENCEPOST.revoke("job");
        assertThatThrownBy(call::get).hasCauseInstanceOf(LeaseLostException.class);

        task.complete("late");

        assertThat(log).contains("Jobs.call returns a future whose work is not fenced");
    }

    @Test
    void aMethodThatDeclaresATaskIsRefusedAtTheStart() {
        class OfCallable extends Returning<Writing> { }
        class OfDeferred extends Returning<DeferredResult<String>> { }
        class OfWebTask extends Returning<WebAsyncTask<String>> { }
        class OfResponse extends Returning<ResponseEntity<SseEmitter>> { }
        for (Class<?> job : List.of(OfCallable.class, OfDeferred.class, OfWebTask.class, OfResponse.class)) {
            assertThatThrownBy(() -> Contexts.start(FENCEPOST, context -> context.registerBean(job, bean -> bean.setLazyInit(true))))
                    .hasMessageContaining("returns before its work is done");
        }
    }

    @Test
    void anUndeclaredTaskNeverReachesTheCaller() {
        WebAsyncTask<Integer> task = new WebAsyncTask<>(() -> write("never"));
        for (Object result : List.of(task, Optional.of(task), ResponseEntity.ok(task), CompletableFuture.completedFuture(task))) {
            assertThatThrownBy(() -> jobs.call("job", () -> result)).hasMessageContaining("returns before its work is done");
        }
    }

    @Test
    void aReturnedTaskRunsNoStatementWhateverHoldsIt() throws Exception {
        Writing task = new Writing("late");
        Callable<Object> outer = () -> task;
        ResponseEntity<?> response = (ResponseEntity<?>) jobs.call("job", () -> ResponseEntity.status(201).header("A", "b").body(task));
        List<Object> results = List.of(
                jobs.call("job", () -> task),
                response.getBody(),
                ((Optional<?>) jobs.call("job", () -> Optional.of(task))).orElseThrow(),
                ((Callable<?>) jobs.call("job", () -> outer)).call(),
                ((Callable<?>) jobs.call("job", () -> new Ready(task))).call(),
                jobs.async(() -> CompletableFuture.completedFuture(task)).get());

        for (Object result : results) {
            assertThatThrownBy(((Callable<?>) result)::call).hasStackTraceContaining("LeaseLostException");
        }
        assertThat(response.getStatusCode().value()).isEqualTo(201);
        assertThat(response.getHeaders().getFirst("A")).isEqualTo("b");
        assertThat(Databases.labels(URL)).isEmpty();
    }

    @Test
    void aLazyResultGivesValuesButRunsNoStatement() {
        Runnable writing = () -> write("late");
        Supplier<String> pure = () -> "value";
        assertThatThrownBy(((Runnable) jobs.call("job", () -> writing))::run).hasStackTraceContaining("LeaseLostException");
        assertThatThrownBy(jobs.stream(Stream.of("late").map(OtherThreadsTest::write))::toList)
                .hasStackTraceContaining("LeaseLostException");

        assertThat(((Supplier<?>) jobs.call("job", () -> pure)).get()).isEqualTo("value");
        assertThat(jobs.call("job", () -> new Total(7))).isInstanceOf(Total.class);
        jobs.stream(Stream.of(1, 2)).forEach(number -> write("caller " + number));
        assertThat(Databases.labels(URL)).containsExactly("caller 1", "caller 2");
    }

    @Test
    void aTaskHasAllLeasesOfItsJob() {
        Supplier<Object> names = () -> Lease.allCurrent().stream().map(Lease::name).toList();
        Supplier<Object> inTask = () -> CompletableFuture.supplyAsync(names, DECORATED).join();

        assertThat(jobs.call("outer", () -> jobs.call("inner", inTask))).isEqualTo(List.of("outer", "inner"));
        assertThat(inTask.get()).isEqualTo(List.of());
    }

    @Test
    void aTaskThatOutlivesItsJobIsRefused() {
        CompletableFuture<String> label = new CompletableFuture<>();
        List<Future<?>> tasks = new ArrayList<>();
        jobs.call("job", () -> tasks.add(DECORATED.submit(() -> write(label.join()))));
        label.complete("late");

        assertThatThrownBy(tasks.get(0)::get).hasStackTraceContaining("LeaseLostException");
        assertThat(Databases.labels(URL)).isEmpty();
    }
}

package fencepost.spring;

import fencepost.client.Lease;
import java.lang.reflect.Method;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;

/** Keeps a method from returning work that would run after its lease has ended. */
final class DeferredWork {
    private static final Log LOG = LogFactory.getLog(Leased.class);
    private static final String PROBLEM = "it returns before its work is done, and the lease would end then: ";
    private static final String TASK_PROBLEM = PROBLEM + "put @Leased on a method of another bean, which the returned task calls";
    private static final String FUTURE_ADVICE =
            "do the work in the method, or return a CompletableFuture from an executor that has a LeaseTaskDecorator";
    private static final Types FUTURES = Types.named(Future.class.getName(), CompletionStage.class.getName());
    private static final Types RESPONSES = Types.named("org.springframework.http.HttpEntity");
    private static final Types TASKS = Types.named(
            "java.util.concurrent.Callable",
            "java.util.concurrent.Flow$Publisher",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
            "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    private DeferredWork() {
    }

    /** Throws an IllegalArgumentException if the method's signature shows deferred work. */
    static void checkDeclaration(Method method, Class<?> beanClass) {
        ResolvableType result = ResolvableType.forMethodReturnType(method, beanClass);
        boolean async = Stream.of(method, beanClass).anyMatch(element -> AnnotatedElementUtils.hasAnnotation(element, Async.class));
        if (FUTURES.include(method.getReturnType()) && !async || KotlinDetector.isSuspendingFunction(method)) {
            throw new IllegalArgumentException(PROBLEM + "let it block, or add @Async");
        }
        Class<?> type = result.toClass();
        boolean container = FUTURES.include(type) || RESPONSES.include(type) || type == Optional.class;
        if (isTask(container ? result.getGeneric(0).toClass() : type)) {
            throw new IllegalArgumentException(TASK_PROBLEM);
        }
    }

    private static boolean isTask(Class<?> type) {
        return TASKS.include(type) || !FUTURES.include(type) && ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
    }

    /** Checks a result while the lease is still held, since a signature may just say Object. It waits for a future. */
    static void finish(Method method, Object result, Lease lease, boolean fenced) throws InterruptedException {
        Object value = contentOf(result);
        refuseTask(method, value);
        if (value instanceof CompletionStage<?> stage) {
            // This runs on the completing thread, also if the lease's loss has ended the wait. A failure reaches the caller anyway.
            CompletableFuture<RuntimeException> mistake = stage.toCompletableFuture().handle((content, failure) -> {
                boolean outside = fenced && failure == null && !Lease.allCurrent().contains(lease);
                return outside ? reportUnfenced(method) : null;
            });
            await(mistake);
            if (mistake.join() != null) {
                throw mistake.join();
            }
            refuseTask(method, stage.toCompletableFuture().handle((content, failure) -> contentOf(content)).join());
        } else if (value instanceof Future<?> future && !future.isDone()) {
            RuntimeException mistake = fenced ? reportUnfenced(method) : null; // a plain future doesn't tell where it runs
            await(future);
            if (mistake != null) {
                throw mistake;
            }
        }
    }

    /** Logs the error, too, because the caller of an asynchronous method often drops its future. */
    private static RuntimeException reportUnfenced(Method method) {
        RuntimeException error = LeasedMethod.misconfigured(
                method, "its future's thread is not known to be fenced, and that work may have committed: " + FUTURE_ADVICE, null);
        LOG.error(error.getMessage());
        return error;
    }

    private static void refuseTask(Method method, Object value) {
        if (value != null && isTask(value.getClass())) {
            throw LeasedMethod.misconfigured(method, TASK_PROBLEM, null);
        }
    }

    private static Object contentOf(Object result) {
        if (result instanceof Optional<?> optional) {
            return optional.orElse(null);
        }
        return result != null && RESPONSES.include(result.getClass()) ? new BeanWrapperImpl(result).getPropertyValue("body") : result;
    }

    private static void await(Future<?> future) throws InterruptedException {
        try {
            future.get();
        } catch (ExecutionException | CancellationException e) {
            // It has ended, which is all that the lease waits for.
        }
    }
}

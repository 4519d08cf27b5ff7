package fencepost.spring;

import fencepost.client.Lease;
import java.lang.reflect.Method;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.http.HttpEntity;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ClassUtils;

/**
 * Handles {@link Leased} methods that return before their work is done. The lease is released on return, so that work
 * would run without it.
 * <ul>
 * <li>A result whose work would run later, such as a reactive publisher, is refused. This class calls it a <i>task</i>.
 * <li>A method that is declared to return a future is refused, unless it has {@code @Async}.
 * <li>If a method that was not refused returns a future, the lease is held until that future is done.
 * </ul>
 */
final class DeferredWork {
    private static final Log LOG = LogFactory.getLog(Leased.class);
    private static final String PROBLEM = "it returns before its work is done, and the lease would end then: ";
    static final String TASK_PROBLEM = PROBLEM + "put @Leased on a method of another bean, which the returned task calls";
    private static final Types FUTURES = Types.named(Future.class.getName(), CompletionStage.class.getName());
    private static final Types RESPONSES = Types.named("org.springframework.http.HttpEntity");
    /** Result types that are refused, because no wrapper can keep their later work inside the job's fence. */
    private static final Types TASKS = Types.named(
            "java.util.concurrent.Flow$Publisher",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter");

    /** The methods for which {@link #warnOfUnfenced} has already logged. */
    private final Set<Method> warned = ConcurrentHashMap.newKeySet();

    /** Throws an IllegalArgumentException if the method's signature shows deferred work. */
    static void checkDeclaration(Method method, Class<?> beanClass) {
        ResolvableType result = ResolvableType.forMethodReturnType(method, beanClass);
        boolean async = Stream.of(method, beanClass).anyMatch(element -> AnnotatedElementUtils.hasAnnotation(element, Async.class));
        if (FUTURES.include(method.getReturnType()) && !async || KotlinDetector.isSuspendingFunction(method)) {
            throw new IllegalArgumentException(PROBLEM + "let it block, or add @Async");
        }
        Class<?> type = result.toClass();
        boolean container = FUTURES.include(type) || RESPONSES.include(type) || type == Optional.class;
        Class<?> content = container ? result.getGeneric(0).toClass() : type;
        // Refuse a task. Also refuse a class that implements Callable or StreamingResponseBody and might reach a
        // database (an "active task"). If the declared type is an interface, LazyResult can return a fenced proxy
        // instead.
        if (isTask(content) || !content.isInterface() && LazyResult.isActiveTask(content)) {
            throw new IllegalArgumentException(TASK_PROBLEM);
        }
    }

    /** Reports whether the type is in TASKS, or is a reactive type other than a future, such as Mono or Flux. */
    private static boolean isTask(Class<?> type) {
        return TASKS.include(type) || !FUTURES.include(type) && ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
    }

    /**
     * Checks the method's actual result while the lease is still held, since the signature may just say Object. If the
     * result is a future, this waits for it. {@code fenced} tells whether the job has a fence; if so, this warns of a
     * future whose work ran outside it.
     */
    void finish(Method method, Object result, Lease lease, boolean fenced) throws InterruptedException {
        Object value = contentOf(result);
        refuseTask(method, value);
        if (value instanceof CompletionStage<?> stage) {
            // Unless the future is already done, the callback runs on the thread that completes it, and so can see
            // whether that thread is inside the lease. It runs even if the loss of the lease has interrupted the wait.
            // It is skipped if the future fails, but the caller then sees the failure anyway.
            await(stage.toCompletableFuture().thenRun(() -> {
                if (fenced && !Lease.allCurrent().contains(lease)) {
                    warnOfUnfenced(method);
                }
            }));
            // The future is done. Its value must not be a task either. If it has failed, the value is null.
            refuseTask(method, stage.toCompletableFuture().handle((content, failure) -> contentOf(content)).join());
        } else if (value instanceof Future<?> future && !future.isDone()) {
            if (fenced) {
                warnOfUnfenced(method); // a plain future doesn't tell where it runs
            }
            await(future);
        }
    }

    private void warnOfUnfenced(Method method) {
        if (warned.add(method)) {
            LOG.warn(ClassUtils.getQualifiedMethodName(method) + " returns a future whose work is not fenced. If that work writes to the "
                    + "database, do it in the method, or return a CompletableFuture from an executor that has a LeaseTaskDecorator");
        }
    }

    static void refuseTask(Method method, Object value) {
        if (value != null && isTask(value.getClass())) {
            throw LeasedMethod.misconfigured(method, TASK_PROBLEM, null);
        }
    }

    /** Returns the value inside an Optional or an HTTP entity. Any other result is returned unchanged. */
    static Object contentOf(Object result) {
        if (result instanceof Optional<?> optional) {
            return optional.orElse(null);
        }
        return result != null && RESPONSES.include(result.getClass()) ? ((HttpEntity<?>) result).getBody() : result;
    }

    private static void await(Future<?> future) throws InterruptedException {
        try {
            future.get();
        } catch (ExecutionException | CancellationException e) {
            // The future is done, which is all that matters here. The caller gets its failure from the future.
        }
    }
}

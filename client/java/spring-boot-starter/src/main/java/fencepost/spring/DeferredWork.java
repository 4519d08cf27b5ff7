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

/** Keeps a method from returning work that would run after its lease has ended. */
final class DeferredWork {
    private static final Log LOG = LogFactory.getLog(Leased.class);
    private static final String PROBLEM = "it returns before its work is done, and the lease would end then: ";
    static final String TASK_PROBLEM = PROBLEM + "put @Leased on a method of another bean, which the returned task calls";
    private static final Types FUTURES = Types.named(Future.class.getName(), CompletionStage.class.getName());
    private static final Types RESPONSES = Types.named("org.springframework.http.HttpEntity");
    /** The work behind these runs where {@link LazyResult} can't confine it. */
    private static final Types TASKS = Types.named(
            "java.util.concurrent.Flow$Publisher",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter");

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
        if (isTask(content) || !content.isInterface() && LazyResult.isActiveTask(content)) {
            throw new IllegalArgumentException(TASK_PROBLEM);
        }
    }

    private static boolean isTask(Class<?> type) {
        return TASKS.include(type) || !FUTURES.include(type) && ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
    }

    /** Checks a result while the lease is still held, since a signature may just say Object. It waits for a future. */
    void finish(Method method, Object result, Lease lease, boolean fenced) throws InterruptedException {
        Object value = contentOf(result);
        refuseTask(method, value);
        if (value instanceof CompletionStage<?> stage) {
            // This runs on the completing thread, also if the lease's loss has ended the wait. A failure reaches the caller anyway.
            await(stage.toCompletableFuture().thenRun(() -> {
                if (fenced && !Lease.allCurrent().contains(lease)) {
                    warnOfUnfenced(method);
                }
            }));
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
            // It has ended, which is all that the lease waits for.
        }
    }
}

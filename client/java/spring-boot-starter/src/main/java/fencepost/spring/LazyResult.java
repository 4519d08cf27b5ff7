package fencepost.spring;

import fencepost.client.Lease;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Iterator;
import java.util.Optional;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.springframework.beans.BeanUtils;
import org.springframework.http.HttpEntity;
import org.springframework.http.ResponseEntity;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Keeps a returned task, function, iterator or stream inside the job's fence, which refuses statements once the job has ended.
 * Such results are not refused outright, because most only hand out what the job has computed.
 */
final class LazyResult {
    private static final Types TASKS =
            Types.named(Callable.class.getName(), "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    private final Method job;
    /** A lease wraps a task only during the job, so this passes later calls to the one task. */
    private final ThreadLocal<Callable<Object>> pending = new ThreadLocal<>();
    private final Callable<Object> insideFence;

    /** Call it inside the fence. */
    LazyResult(Method job, Lease lease) {
        this.job = job;
        this.insideFence = lease.wrap(() -> pending.get().call());
    }

    /** Returns what the caller gets in place of the result. */
    Object confine(Object result) throws InterruptedException {
        Class<?> declared = job.getReturnType();
        if (declared == Stream.class && result instanceof Stream<?> stream) {
            Iterator<?> elements = (Iterator<?>) proxy(stream.iterator(), Iterator.class);
            return StreamSupport.stream(Spliterators.spliteratorUnknownSize(elements, Spliterator.ORDERED), stream.isParallel())
                    .onClose(stream::close);
        }
        if (result != null && isLazy(declared, result.getClass()) && !InertCode.isInert(result.getClass())) {
            return proxy(result, ClassUtils.getAllInterfaces(result));
        }
        Object confined = confineTask(result);
        if (confined != result && !declared.isInstance(confined)) {
            throw LeasedMethod.misconfigured(job, DeferredWork.TASK_PROBLEM, null);
        }
        return confined;
    }

    /** Tells whether Spring MVC would run this type later, and it might then reach a database. */
    static boolean isActiveTask(Class<?> type) {
        boolean mayHandOutTask = Callable.class.isAssignableFrom(type)
                && !Stream.of(type.getDeclaredFields()).allMatch(field -> BeanUtils.isSimpleProperty(field.getType()));
        return mayHandOutTask || TASKS.include(type) && !InertCode.isInert(type);
    }

    /** Also finds a task in an Optional, a response or a finished future, and then returns a copy of that. */
    private Object confineTask(Object value) throws InterruptedException {
        DeferredWork.refuseTask(job, value);
        if (value != null && isActiveTask(value.getClass())) {
            return proxy(value, ClassUtils.getAllInterfaces(value));
        }
        Object plain = value instanceof CompletionStage<?> stage ? stage.toCompletableFuture() : value;
        Object content;
        try {
            content = plain instanceof Future<?> future && future.isDone() ? future.get() : DeferredWork.contentOf(value);
        } catch (ExecutionException | CancellationException e) {
            return value;
        }
        Object confined = content == value ? content : confineTask(content);
        if (confined == content) {
            return value;
        } else if (plain instanceof Future) {
            return CompletableFuture.completedFuture(confined);
        } else if (value instanceof Optional) {
            return Optional.of(confined);
        }
        ResponseEntity.BodyBuilder copy =
                value instanceof ResponseEntity<?> response ? ResponseEntity.status(response.getStatusCode()) : ResponseEntity.ok();
        return copy.headers(((HttpEntity<?>) value).getHeaders()).body(confined);
    }

    private static boolean isLazy(Class<?> declared, Class<?> actual) {
        boolean lambda = actual.isHidden() && actual.isSynthetic();
        return lambda || declared == Runnable.class || declared == Iterator.class || declared.getPackageName().equals("java.util.function");
    }

    private Object proxy(Object target, Class<?>... interfaces) {
        InvocationHandler handler = (proxy, method, args) -> invoke(target, proxy, method, args);
        return Proxy.newProxyInstance(target.getClass().getClassLoader(), interfaces, handler);
    }

    private Object invoke(Object target, Object proxy, Method method, Object[] args) throws Throwable {
        if (ReflectionUtils.isEqualsMethod(method)) {
            return proxy == args[0];
        }
        if (method.isDefault() && args != null && method.getDeclaringClass().getName().startsWith("java.")) {
            return InvocationHandler.invokeDefault(proxy, method, args); // such as forEach, whose action is no part of the job
        }
        ReflectionUtils.makeAccessible(method);
        pending.set(() -> method.invoke(target, args));
        try {
            Object result = insideFence.call();
            return target instanceof Callable ? confineTask(result) : result;
        } catch (InvocationTargetException e) {
            throw e.getCause();
        } finally {
            pending.remove();
        }
    }
}

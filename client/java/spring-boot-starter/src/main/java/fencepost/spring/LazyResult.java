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
 * Wraps a job's result if it runs code later, as a task, function, iterator or stream does. That code then runs inside
 * the job's fence, which refuses SQL statements once the job has finished. Such results are not refused outright,
 * because most only return values that the job has already computed.
 */
final class LazyResult {
    /** The result types that Spring MVC runs after the method has returned. */
    private static final Types TASKS =
            Types.named(Callable.class.getName(), "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    private final Method job;
    /**
     * The call that {@link #insideFence} is to run next on this thread. A lease can wrap a task only during the job, so
     * the constructor wraps a single task, and all later calls are passed to that task through this field.
     */
    private final ThreadLocal<Callable<Object>> pending = new ThreadLocal<>();
    private final Callable<Object> insideFence;

    /** Must be called inside the job's fence, which it captures for later calls. */
    LazyResult(Method job, Lease lease) {
        this.job = job;
        this.insideFence = lease.wrap(() -> pending.get().call());
    }

    /**
     * Returns what the caller gets in place of the job's result: a wrapper if the result runs code later, or else the
     * result.
     */
    Object confine(Object result) throws InterruptedException {
        Class<?> declared = job.getReturnType();
        if (declared == Stream.class && result instanceof Stream<?> stream) {
            Iterator<?> elements = (Iterator<?>) proxy(stream.iterator(), Iterator.class);
            return StreamSupport.stream(Spliterators.spliteratorUnknownSize(elements, Spliterator.ORDERED), stream.isParallel())
                    .onClose(stream::close);
        }
        // Wrap a function or iterator, unless its class is inert: its code only returns values, and can't reach a
        // database.
        if (result != null && isLazy(declared, result.getClass()) && !InertCode.isInert(result.getClass())) {
            return proxy(result, ClassUtils.getAllInterfaces(result));
        }
        Object confined = confineTask(result);
        // The result needs a wrapper, but the wrapper doesn't fit the declared return type, so refuse the method.
        if (confined != result && !declared.isInstance(confined)) {
            throw LeasedMethod.misconfigured(job, DeferredWork.TASK_PROBLEM, null);
        }
        return confined;
    }

    /**
     * Reports whether the type is one of TASKS, and might reach a database when it runs. It might in two cases. A
     * Callable has a field that is not a simple value, and so could return another task from that field. Or the class
     * is not inert, which means that its code does more than return values.
     */
    static boolean isActiveTask(Class<?> type) {
        boolean mayHandOutTask = Callable.class.isAssignableFrom(type)
                && !Stream.of(type.getDeclaredFields()).allMatch(field -> BeanUtils.isSimpleProperty(field.getType()));
        return mayHandOutTask || TASKS.include(type) && !InertCode.isInert(type);
    }

    /**
     * Wraps the value if it is a task that might reach a database. If such a task is inside an Optional, an HTTP entity
     * or a finished future, this returns a copy of that container with the wrapped task.
     */
    private Object confineTask(Object value) throws InterruptedException {
        // This throws for results that no wrapper can fence, such as a reactive publisher.
        DeferredWork.refuseTask(job, value);
        if (value != null && isActiveTask(value.getClass())) {
            return proxy(value, ClassUtils.getAllInterfaces(value));
        }
        // The value, with a CompletionStage converted to a Future.
        Object plain = value instanceof CompletionStage<?> stage ? stage.toCompletableFuture() : value;
        // What the container holds. If the value is no container, this is the value itself.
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
        // The only remaining container is an HTTP entity.
        ResponseEntity.BodyBuilder copy =
                value instanceof ResponseEntity<?> response ? ResponseEntity.status(response.getStatusCode()) : ResponseEntity.ok();
        return copy.headers(((HttpEntity<?>) value).getHeaders()).body(confined);
    }

    /** Reports whether the result is a lambda, or is declared as a Runnable, an Iterator or a java.util.function type. */
    private static boolean isLazy(Class<?> declared, Class<?> actual) {
        boolean lambda = actual.isHidden() && actual.isSynthetic();
        return lambda || declared == Runnable.class || declared == Iterator.class || declared.getPackageName().equals("java.util.function");
    }

    private Object proxy(Object target, Class<?>... interfaces) {
        InvocationHandler handler = (proxy, method, args) -> invoke(target, proxy, method, args);
        return Proxy.newProxyInstance(target.getClass().getClassLoader(), interfaces, handler);
    }

    /** Runs a method of the wrapped result inside the job's fence. */
    private Object invoke(Object target, Object proxy, Method method, Object[] args) throws Throwable {
        if (ReflectionUtils.isEqualsMethod(method)) {
            return proxy == args[0];
        }
        if (method.isDefault() && args != null && method.getDeclaringClass().getName().startsWith("java.")) {
            // A default method of the JDK with arguments, such as forEach, runs the caller's action, which is not part
            // of the job. So run it outside the fence. Its calls back to the proxy are still fenced.
            return InvocationHandler.invokeDefault(proxy, method, args);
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

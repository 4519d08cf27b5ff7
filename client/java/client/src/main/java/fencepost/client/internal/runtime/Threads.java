package fencepost.client.internal.runtime;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** The threads that all clients of a process share. They are daemons and platform threads, and end when they are idle. */
public final class Threads {
    private static final long IDLE_SECONDS = 5;
    private static final ScheduledThreadPoolExecutor TIMER = newTimer();
    private static final Executor WORKERS =
            new ThreadPoolExecutor(0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), named("worker"));

    private Threads() { }

    /** Runs a task on the timer's thread. That thread watches the deadlines of leases, so the task must not block. */
    public static Future<?> after(long delayMs, Runnable task) {
        return TIMER.schedule(task, delayMs, TimeUnit.MILLISECONDS);
    }

    /** Runs a task that may block. Each caller limits how many of its tasks run at once. */
    public static CompletableFuture<Void> start(Runnable task) {
        return CompletableFuture.runAsync(task, WORKERS);
    }

    /** Waits until a task has ended, the time is up, or the thread is interrupted. It returns whether the task has ended. */
    public static boolean await(Future<?> task, long timeoutMs) {
        try {
            task.get(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException e) {
            return task.isDone();
        }
        return task.isDone();
    }

    /** Sleeps until the time is up, or the thread is interrupted. The interrupt flag stays set. */
    public static void sleep(long ms) {
        try {
            Thread.sleep(Math.max(0, ms));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Takes a permit, unless the time is up first, or the thread is interrupted. The interrupt flag stays set. */
    public static boolean acquire(Semaphore permits, long timeoutMs) {
        try {
            return permits.tryAcquire(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    public static boolean interrupted() {
        return Thread.currentThread().isInterrupted();
    }

    /** Returns whether the current thread is virtual. Java 17 has neither such threads nor the method. */
    public static boolean isVirtual() {
        try {
            return (boolean) Thread.class.getMethod("isVirtual").invoke(Thread.currentThread());
        } catch (ReflectiveOperationException e) {
            return false;
        }
    }

    private static ScheduledThreadPoolExecutor newTimer() {
        ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, named("timer"));
        timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        timer.allowCoreThreadTimeOut(true);
        timer.setRemoveOnCancelPolicy(true);
        return timer;
    }

    /** A thread inherits nothing from the program's thread that happens to start it. */
    private static ThreadFactory named(String role) {
        return task -> {
            Thread thread = new Thread(null, task, "fencepost-" + role, 0, false);
            thread.setDaemon(true);
            thread.setPriority(Thread.NORM_PRIORITY);
            thread.setContextClassLoader(Threads.class.getClassLoader());
            return thread;
        };
    }
}

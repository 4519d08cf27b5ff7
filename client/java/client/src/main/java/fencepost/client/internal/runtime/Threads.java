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

/**
 * The threads that all clients of a process share: one timer thread, and a pool of workers. They are platform daemon
 * threads, and stop when they are idle. This class also has helpers that wait without throwing InterruptedException:
 * they return early, and leave the interrupt flag set.
 */
public final class Threads {
    private static final long IDLE_SECONDS = 5;
    private static final ScheduledThreadPoolExecutor TIMER = newTimer();
    private static final Executor WORKERS =
            new ThreadPoolExecutor(0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), named("worker"));

    private Threads() { }

    /** Runs a task on the timer thread after a delay. The task must not block, since that thread checks lease deadlines. */
    public static Future<?> after(long delayMs, Runnable task) {
        return TIMER.schedule(task, delayMs, TimeUnit.MILLISECONDS);
    }

    /**
     * Runs a task on a worker thread, where it may block. The pool is unbounded, so each caller must limit its
     * concurrent tasks.
     */
    public static CompletableFuture<Void> start(Runnable task) {
        return CompletableFuture.runAsync(task, WORKERS);
    }

    /** Returns an unstarted thread with this role in its name, for a long task that its owner interrupts and joins. */
    public static Thread create(String role, Runnable task) {
        return named(role).newThread(task);
    }

    /** Waits until a thread has ended, or the current thread is interrupted. */
    public static void join(Thread thread) {
        try {
            thread.join();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /**
     * Waits until a task is done, the timeout has passed, or the thread is interrupted. Returns whether the task is
     * done.
     */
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

    /** Sleeps for this long, or until the thread is interrupted. */
    public static void sleep(long ms) {
        try {
            Thread.sleep(Math.max(0, ms));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Acquires a permit. Returns false if the timeout passes first, or the thread is interrupted. */
    public static boolean acquire(Semaphore permits, long timeoutMs) {
        try {
            return permits.tryAcquire(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    /** Returns whether the current thread is interrupted. Unlike {@link Thread#interrupted}, it does not clear the flag. */
    public static boolean interrupted() {
        return Thread.currentThread().isInterrupted();
    }

    private static ScheduledThreadPoolExecutor newTimer() {
        ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, named("timer"));
        timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        timer.allowCoreThreadTimeOut(true);
        timer.setRemoveOnCancelPolicy(true);
        return timer;
    }

    /**
     * Returns a factory for threads with this role in their name. They don't inherit thread locals, the priority or the
     * class loader from the program's thread that happens to start them.
     */
    private static ThreadFactory named(String role) {
        return task -> {
            // The default thread group (null) and stack size (0), and no inherited thread locals (false).
            Thread thread = new Thread(null, task, "fencepost-" + role, 0, false);
            thread.setDaemon(true);
            thread.setPriority(Thread.NORM_PRIORITY);
            thread.setContextClassLoader(Threads.class.getClassLoader());
            return thread;
        };
    }
}

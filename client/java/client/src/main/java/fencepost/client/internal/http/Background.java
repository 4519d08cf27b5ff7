package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Threads;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/**
 * Runs the background tasks of one {@link Node}: pings (GET /livez), and TLS handshakes that are still in progress
 * after their request has timed out. No caller waits for them, but finishing them leaves a connection that later
 * requests can reuse.
 */
final class Background {
    /** The limit on concurrent tasks, each of which occupies a thread and a connection. */
    private static final int MAX_TASKS = 4;

    /** Has one permit for each further task that may start. */
    private final Semaphore room = new Semaphore(MAX_TASKS);
    /** The cancel actions of the running tasks. */
    private final Set<Runnable> cancels = ConcurrentHashMap.newKeySet();
    private volatile boolean closed;

    /**
     * Runs a task on a worker thread. If MAX_TASKS are already running, it runs only {@code cancel}.
     *
     * @param cancel aborts the task, which must then return soon
     */
    CompletableFuture<Void> start(Runnable task, Runnable cancel) {
        if (!room.tryAcquire()) {
            cancel.run();
            return CompletableFuture.completedFuture(null);
        }
        cancels.add(cancel);
        // After close(), the task is cancelled, but still started: it returns soon, and its completion frees the
        // permit.
        if (closed) {
            cancel.run();
        }
        return Threads.start(task).whenComplete((done, failure) -> {
            cancels.remove(cancel);
            room.release();
        });
    }

    /** Cancels the running tasks, and all that are started later. */
    void close() {
        closed = true;
        cancels.forEach(Runnable::run);
    }
}

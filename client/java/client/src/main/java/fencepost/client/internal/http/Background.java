package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Threads;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/** Finishes the pings and handshakes at one node that no caller waits for, so that their connections can be reused. */
final class Background {
    /** Each task has a thread and a connection. */
    private static final int MAX_TASKS = 4;

    private final Semaphore room = new Semaphore(MAX_TASKS);
    private final Set<Runnable> cancels = ConcurrentHashMap.newKeySet();
    private volatile boolean closed;

    /** Runs a task on a worker, or cancels it if there is no room. A task must return soon after it is cancelled. */
    CompletableFuture<Void> start(Runnable task, Runnable cancel) {
        if (!room.tryAcquire()) {
            cancel.run();
            return CompletableFuture.completedFuture(null);
        }
        cancels.add(cancel);
        if (closed) {
            cancel.run();
        }
        return Threads.start(task).whenComplete((done, failure) -> {
            cancels.remove(cancel);
            room.release();
        });
    }

    /** Cancels all tasks, also later ones. */
    void close() {
        closed = true;
        cancels.forEach(Runnable::run);
    }
}

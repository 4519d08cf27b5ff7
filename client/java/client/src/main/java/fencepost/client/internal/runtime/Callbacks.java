package fencepost.client.internal.runtime;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Runs the program's callbacks on background threads. As long as the callbacks return quickly, one thread runs them
 * all, so a burst of callbacks does not start a burst of threads. The queue has <em>stalled</em> if callbacks are
 * waiting, and no thread has taken one for STALL_MS. Another thread is then added, up to MAX_THREADS. A thread stops
 * when the queue is empty.
 */
public final class Callbacks {
    private static final int MAX_THREADS = 64;
    private static final long STALL_MS = 50;

    private final Log log;
    /** Guards the fields below. */
    private final ReentrantLock lock = new ReentrantLock();
    private final Queue<Runnable> queue = new ArrayDeque<>();
    /** How many threads are running callbacks. */
    private int threads;
    /** When a thread last took a callback from the queue, or was added, by {@link Time#now}. */
    private long lastTaken;
    /** Whether a call of {@link #relieve} is scheduled. */
    private boolean watching;

    public Callbacks(Log log) {
        this.log = log;
    }

    public void submit(Runnable callback) {
        lock.lock();
        try {
            queue.add(callback);
            if (threads == 0) {
                addThread();
            } else {
                watch();
            }
        } finally {
            lock.unlock();
        }
    }

    /** Returns how many callbacks are waiting for a thread. */
    public int queued() {
        lock.lock();
        try {
            return queue.size();
        } finally {
            lock.unlock();
        }
    }

    /** Waits until all callbacks have returned, the timeout has passed, or the thread is interrupted. */
    public void drain(long timeoutMs) {
        long end = Time.now() + timeoutMs;
        while (busy() && Time.now() < end && !Threads.interrupted()) {
            Threads.sleep(2);
        }
    }

    private boolean busy() {
        lock.lock();
        try {
            return threads > 0;
        } finally {
            lock.unlock();
        }
    }

    private void addThread() {
        Threads.start(this::work);
        threads++;
        lastTaken = Time.now();
    }

    /** Schedules a check for a stalled queue, unless one is scheduled already. The caller holds the lock. */
    private void watch() {
        if (!watching) {
            watching = true;
            Threads.after(STALL_MS, this::relieve);
        }
    }

    /** Adds a thread if the queue has stalled, and schedules the next check while callbacks are queued. */
    private void relieve() {
        lock.lock();
        try {
            watching = false;
            if (queue.isEmpty()) {
                return;
            }
            watch();
            if (threads < MAX_THREADS && Time.now() - lastTaken >= STALL_MS) {
                addThread();
            }
        } finally {
            lock.unlock();
        }
    }

    private void work() {
        for (Runnable callback = take(); callback != null; callback = take()) {
            try {
                callback.run();
            } catch (Throwable e) {
                log.warn("a callback failed: " + Log.describe(e), e);
            }
            Thread.interrupted(); // clears the flag, so that one callback's interrupt doesn't affect the next
        }
    }

    /** Returns the next callback. If there is none, it returns null, and the calling thread must stop. */
    private Runnable take() {
        lock.lock();
        try {
            lastTaken = Time.now();
            Runnable callback = queue.poll();
            if (callback == null) {
                threads--;
            }
            return callback;
        } finally {
            lock.unlock();
        }
    }
}

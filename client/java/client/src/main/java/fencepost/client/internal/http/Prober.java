package fencepost.client.internal.http;

import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Detects that a node hangs while acquires are waiting there. A waiting request gets no data even when all is well, so
 * only a separate request can show that the node is alive. One background task sends GET /livez every second, on behalf
 * of all the client's waiters at this node. Two failed probes in a row count as a hang.
 */
public final class Prober {
    /**
     * The interval between probes, and their shortest timeout. It is short enough that waiters notice a hang and
     * reconnect before a new leader drops them from the queue.
     */
    private static final long PROBE_MS = 1000;
    /** The longest timeout of a probe. */
    private static final long MAX_LIMIT_MS = 4 * PROBE_MS;
    private static final Request PROBE = Request.of("GET", "/livez").purpose(Purpose.CHECK);

    private final Node node;
    private final AtomicInteger waiters = new AtomicInteger();
    private final AtomicBoolean running = new AtomicBoolean();
    /**
     * The timeout of the next probe. After an answer, it becomes twice the time that the answer took, but at least
     * PROBE_MS and at most MAX_LIMIT_MS.
     */
    private final AtomicLong limitMs = new AtomicLong(PROBE_MS);
    private final AtomicInteger hangs = new AtomicInteger();

    Prober(Node node) {
        this.node = node;
    }

    /**
     * Registers a waiter until {@link #leave} is called, and starts the probes if necessary.
     *
     * @param stretch 1, or more if the waiter's earlier attempts have timed out, since the node may just be slow. The
     *     timeout of the next probe is raised to this many times PROBE_MS
     */
    public void enter(int stretch) {
        limitMs.accumulateAndGet(stretch * PROBE_MS, Math::max);
        waiters.incrementAndGet();
        startIfNeeded();
    }

    public void leave() {
        waiters.decrementAndGet();
    }

    /** Returns how often the node was found to hang. A waiter abandons its request when this count has grown. */
    public int hangs() {
        return hangs.get();
    }

    private void startIfNeeded() {
        if (waiters.get() > 0 && running.compareAndSet(false, true)) {
            Threads.start(this::run);
        }
    }

    private void run() {
        try {
            int missed = 0;
            Threads.sleep(PROBE_MS);
            while (waiters.get() > 0) {
                long began = Time.now();
                missed = misses() ? missed + 1 : 0;
                if (missed == 2) {
                    missed = 0;
                    hangs.incrementAndGet();
                }
                Threads.sleep(began + PROBE_MS - Time.now());
            }
        } finally {
            running.set(false);
            // A waiter may have entered after the loop ended, while running was still set.
            startIfNeeded();
        }
    }

    /** Sends one probe, and returns true if it got no answer. A failure that is local to this process does not count. */
    private boolean misses() {
        long began = Time.now();
        try {
            node.exchange(PROBE, limitMs.get());
        } catch (NetworkException e) {
            return !e.local();
        }
        limitMs.set(Math.min(Math.max(PROBE_MS, 2 * (Time.now() - began)), MAX_LIMIT_MS));
        return false;
    }
}

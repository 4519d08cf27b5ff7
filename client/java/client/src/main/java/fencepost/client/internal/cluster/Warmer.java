package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Descriptors;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Pinger;
import fencepost.client.internal.runtime.Time;
import java.util.Comparator;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Connects to the spare nodes ahead of time, while a lease is held or awaited (C25). A TLS handshake costs a node several
 * times as much as a renewal, and after a failover all clients would make one at once.
 */
public final class Warmer {
    /** A short job needs no spare connection. */
    private static final long SHORT_JOB_MS = 1000;
    /** A poll that takes this much longer than the fastest shows a cluster that has enough to do. */
    private static final long MAX_QUEUEING_MS = 100;
    /** Parts of the process's descriptors. The gap keeps a spare from being opened and closed in turn. */
    private static final double WARM_BELOW = 0.5;
    private static final double CLOSE_SPARES_FROM = 0.75;

    private final Pool pool;
    private final AtomicInteger leases = new AtomicInteger();
    private volatile long neededSince;
    /** Only the thread that polls uses this. */
    private long fastestPollMs = Time.FOREVER;

    Warmer(Pool pool) {
        this.pool = pool;
    }

    /** Counts a lease that is held or awaited, until leave is called. */
    public void enter() {
        if (leases.getAndIncrement() == 0) {
            neededSince = Time.now();
        }
    }

    public void leave() {
        leases.decrementAndGet();
    }

    /** Follows a poll of the node in use that has taken so long. */
    void afterPoll(Node inUse, long tookMs) {
        fastestPollMs = Math.min(fastestPollMs, tookMs);
        if (tookMs - fastestPollMs < MAX_QUEUEING_MS) {
            warm(inUse);
        }
    }

    /** Opens or refreshes at most one connection. If the program needs the descriptors, it closes the spare ones instead. */
    void warm(Node inUse) {
        if (Descriptors.usedAtLeast(CLOSE_SPARES_FROM)) {
            pool.spares(inUse).forEach(Node::closeIdleConnections);
            return;
        }
        boolean needed = leases.get() > 0 && Time.now() - neededSince >= SHORT_JOB_MS;
        if (!needed || Descriptors.usedAtLeast(WARM_BELOW)) {
            return;
        }
        pool.spares(inUse).stream()
                .map(Node::pinger)
                .filter(Pinger::due)
                .min(Comparator.comparingLong(Pinger::dueAt))
                .ifPresent(Pinger::ping);
    }
}

package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Descriptors;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Pinger;
import fencepost.client.internal.runtime.Time;
import java.util.Comparator;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Keeps TLS connections open to the <em>spare</em> nodes, those that are not in use, while the client holds or waits
 * for a lease (rule C25 in docs/reference/clients.md). A TLS handshake costs a node several times as much as a renewal,
 * and without spare connections all clients would perform one at the same time after a failover.
 *
 * <p>It has no thread: the task that polls the member list ({@link Members}) calls it.
 */
public final class Warmer {
    /** No spare connection is opened until leases have been in use for this long, since a short job needs none. */
    private static final long SHORT_JOB_MS = 1000;
    /** If a poll takes this much longer than the fastest poll, the cluster is busy, and gets no extra handshake. */
    private static final long MAX_QUEUEING_MS = 100;
    /**
     * Spare connections are opened only while the process uses less than half of its file descriptors, and are closed
     * once it uses three quarters. The gap keeps them from being opened and closed alternately.
     */
    private static final double WARM_BELOW = 0.5;
    private static final double CLOSE_SPARES_FROM = 0.75;

    private final Pool pool;
    /** How many leases are held or awaited. The count last rose from 0 at the time {@code neededSince}. */
    private final AtomicInteger leases = new AtomicInteger();
    private volatile long neededSince;
    /** The duration of the fastest poll so far. Only the polling task uses it. */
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

    /** Calls {@link #warm} after a poll of the node in use, unless the poll's duration shows that the cluster is busy. */
    void afterPoll(Node inUse, long tookMs) {
        fastestPollMs = Math.min(fastestPollMs, tookMs);
        if (tookMs - fastestPollMs < MAX_QUEUEING_MS) {
            warm(inUse);
        }
    }

    /**
     * Pings at most one spare node, which opens a connection to it or keeps one alive. If the process is short of file
     * descriptors, it closes the spare connections instead.
     */
    void warm(Node inUse) {
        if (Descriptors.usedAtLeast(CLOSE_SPARES_FROM)) {
            pool.spares(inUse).forEach(Node::closeIdleConnections);
            return;
        }
        boolean needed = leases.get() > 0 && Time.now() - neededSince >= SHORT_JOB_MS;
        if (!needed || Descriptors.usedAtLeast(WARM_BELOW)) {
            return;
        }
        // Each node's pinger knows when that node needs its next ping. Of the spares that need one now, ping the most
        // overdue.
        pool.spares(inUse).stream()
                .map(Node::pinger)
                .filter(Pinger::due)
                .min(Comparator.comparingLong(Pinger::dueAt))
                .ifPresent(Pinger::ping);
    }
}

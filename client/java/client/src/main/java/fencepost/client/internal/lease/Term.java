package fencepost.client.internal.lease;

import fencepost.client.internal.runtime.Stopwatch;

/**
 * How long the client may use a lease, according to one grant or renewal. The time counts from when the answered
 * request was sent (rule C5 in docs/reference/clients.md). The client's deadline is a safety margin before the lease's
 * expiry in the cluster.
 *
 * @param sent a stopwatch that was started just before the request was sent
 * @param ms the time from the sending to the client's deadline
 * @param leadMs how long before that deadline the next renewal is due
 */
record Term(Stopwatch sent, long ms, long leadMs) {
    private static final long MIN_MARGIN_MS = 10;

    /**
     * Computes the client's deadline, and when to renew. For example, with a TTL of 30 seconds, the lease expires 30
     * seconds after the sending, the deadline is at 27 seconds, and the renewal is due at 10 seconds.
     *
     * @param endsAfterMs the time from the sending to the lease's expiry
     * @param spanMs the duration for which the cluster has granted or renewed the lease; the margin is a tenth of it.
     *     It normally equals ttlMs. A longer span has a larger margin, which also brings the renewal forward
     * @param ttlMs the TTL by which renewals are timed
     */
    static Term of(Stopwatch sent, long endsAfterMs, long spanMs, long ttlMs) {
        // A renewal is due two thirds of the TTL before the expiry. leadMs counts back from the deadline instead, so
        // the usual margin, a tenth of the TTL, is subtracted.
        return new Term(sent, endsAfterMs - Math.max(spanMs / 10, MIN_MARGIN_MS), ttlMs * 2 / 3 - ttlMs / 10);
    }

    /** Returns the time until the client's deadline. It is negative once that has passed. */
    long leftMs() {
        return ms - sent.elapsedMs();
    }

    /** Returns the time until the next renewal is due. It is negative once that is overdue. */
    long dueInMs() {
        return leftMs() - leadMs;
    }
}

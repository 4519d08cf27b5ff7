package fencepost.client.internal.runtime;

import java.util.concurrent.TimeUnit;

/**
 * A timeout that does not count time in which this process was paused. Otherwise, a pause would make a healthy node
 * look unresponsive (rule C21 in docs/reference/clients.md).
 *
 * <p>The caller waits in short steps: it blocks for {@link #stepMs}, calls {@link #spend}, and repeats. However long a
 * step really took, at most the maximum step length is subtracted from the timeout. So a pause uses up only one step.
 */
public final class Allowance {
    /** Steps are shortened so that even a short timeout has this many. */
    private static final int MIN_STEPS = 8;

    private final long maxStepMs;
    private long leftNanos;
    private long stepBegan = System.nanoTime();

    public Allowance(long limitMs, long maxStepMs) {
        this.leftNanos = TimeUnit.MILLISECONDS.toNanos(limitMs);
        this.maxStepMs = Math.max(1, Math.min(maxStepMs, limitMs / MIN_STEPS));
    }

    /** Returns how long the caller may block in the next step. */
    public long stepMs() {
        return Math.max(1, Math.min(maxStepMs, TimeUnit.NANOSECONDS.toMillis(leftNanos)));
    }

    /** Subtracts the step that has just ended from the timeout, and returns whether any time is left. */
    public boolean spend() {
        long now = System.nanoTime();
        leftNanos -= Math.min(now - stepBegan, TimeUnit.MILLISECONDS.toNanos(maxStepMs));
        stepBegan = now;
        return leftNanos > 0;
    }
}

package fencepost.client.internal.runtime;

/**
 * Measures the time since a start, on both the monotonic clock and the wall clock. Either alone could measure too
 * little: the monotonic clock stops while the machine is suspended, and the wall clock can be set back. The two
 * components are the clocks' readings at the start.
 */
public record Stopwatch(long monotonicMs, long wallMs) {
    public static Stopwatch start() {
        return new Stopwatch(Time.now(), System.currentTimeMillis());
    }

    /** Returns the time since the start, by the clock that has advanced more. */
    public long elapsedMs() {
        return Math.max(Time.now() - monotonicMs, System.currentTimeMillis() - wallMs);
    }
}

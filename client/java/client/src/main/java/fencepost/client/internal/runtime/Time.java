package fencepost.client.internal.runtime;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/** The monotonic clock, and durations in milliseconds. */
public final class Time {
    /** An unlimited duration. It is small enough that a few of them can be added without an overflow. */
    public static final long FOREVER = Long.MAX_VALUE / 16;
    public static final long DAY_MS = 86_400_000;

    private static final long ORIGIN = System.nanoTime();

    private Time() { }

    /** Returns the monotonic clock in milliseconds. It is always above 0, so callers can use 0 for "never". */
    public static long now() {
        return (System.nanoTime() - ORIGIN) / 1_000_000 + 1;
    }

    /**
     * Returns how long to wait before a retry, after this number of consecutive failures: an exponential backoff with
     * jitter, of at most maxMs. The client ignores a node's Retry-After header, because that asks for one second, and a
     * failover takes less.
     */
    public static long backoffMs(int failures, long maxMs) {
        // 10 ms, doubled for each failure; the limit of 20 doublings prevents an overflow. The result is random,
        // between half of that and all of it.
        long full = Math.min(10L << Math.min(failures, 20), maxMs);
        return full / 2 + ThreadLocalRandom.current().nextLong(full / 2 + 1);
    }

    /**
     * Checks that a duration is from minMs to maxMs, and returns it in milliseconds, rounded up. If maxMs is FOREVER, a
     * longer duration is returned as FOREVER.
     *
     * @param setting the name of the setting, for the error message
     */
    public static long millis(String setting, Duration value, long minMs, long maxMs) {
        Objects.requireNonNull(value, setting);
        if (maxMs == FOREVER && value.compareTo(Duration.ofMillis(FOREVER)) >= 0) {
            return FOREVER;
        }
        if (value.compareTo(Duration.ofMillis(minMs)) < 0 || value.compareTo(Duration.ofMillis(maxMs)) > 0) {
            String range = maxMs == FOREVER ? "at least " + minMs : "from " + minMs + " to " + maxMs;
            throw new IllegalArgumentException(setting + " must be " + range + " ms, not " + value);
        }
        return value.plusNanos(999_999).toMillis();
    }
}

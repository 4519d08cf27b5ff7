package fencepost.shedlock;

import fencepost.client.Fencepost;
import fencepost.client.Lease;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;

/**
 * Enforces ShedLock's {@code lockAtLeastFor}, even if the process exits. A duration of up to a day is covered by the
 * lease's first TTL, which renewals never shorten. No TTL can exceed a day, so for a longer duration, the wall-clock
 * time at which it ends is stored in the key {@code NAME/locked-until}.
 *
 * @param ttl the provider's usual TTL, which the renewals use
 */
record MinimumHold(Fencepost client, LockConfiguration configuration, Duration ttl) {
    private static final Duration LONGEST_TTL = Duration.ofHours(24);

    /** Reports whether {@code lockAtLeastFor} is too long for a TTL, so that its end must be stored in the key. */
    private boolean needsRecord() {
        return configuration.getLockAtLeastFor().compareTo(LONGEST_TTL) > 0;
    }

    private String key() {
        return configuration.getName() + "/locked-until";
    }

    /**
     * Returns for how long the lease itself must be held: {@code lockAtLeastFor}, or zero if the key enforces that
     * instead.
     */
    Duration ofLease() {
        return needsRecord() ? Duration.ZERO : configuration.getLockAtLeastFor();
    }

    /** Returns the lease's first TTL: the longer of {@link #ofLease} and the usual TTL. */
    Duration initialTtl() {
        return ofLease().compareTo(ttl) > 0 ? ofLease() : ttl;
    }

    /**
     * Reports whether the {@code lockAtLeastFor} that an earlier run stored in the key has not passed yet. The caller
     * holds the lease.
     */
    boolean isEarlierOneRunning() {
        if (!needsRecord()) {
            return false;
        }
        try {
            return client.get(key())
                    .map(entry -> Instant.parse(entry.text()))
                    .filter(ClockProvider.now()::isBefore)
                    .isPresent();
        } catch (DateTimeParseException e) {
            throw new LockException("the key " + key() + " holds no time: delete it", e);
        }
    }

    /** Stores the time at which {@code lockAtLeastFor} ends, if that is too far away for a TTL. */
    void record(Lease lease) {
        if (needsRecord()) {
            lease.put(key(), configuration.getLockAtLeastUntil().toString());
        }
    }
}

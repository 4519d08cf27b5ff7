package fencepost.client.internal.once;

import fencepost.client.FencepostException;
import java.time.Instant;
import java.time.InstantSource;
import java.time.ZoneId;
import java.time.zone.ZoneOffsetTransition;
import java.util.Objects;

/**
 * Decides whether a job that runs once per period is due. It divides time into periods of one length, by the local time
 * of a zone, and decides which period a start of the job belongs to. Instants of type long are milliseconds since 1970.
 *
 * <p>Machines start the same scheduled run at slightly different times, some of them just before the period's boundary.
 * The <em>period margin</em> is the tolerance for that: 20 seconds, or a quarter of the period if that is less.
 *
 * <p>Clients in all languages share a job's record, so this must agree with client/onceperiod.go.
 */
public record Calendar(long lengthMs, ZoneId zone, InstantSource clock) implements Occasion {
    /** The largest period margin: how far apart machines may start one scheduled run. */
    private static final long MAX_MARGIN_MS = 20_000;
    private static final long HOUR_MS = 3_600_000;
    /** The local time from which periods are counted. It is midnight on a Monday, so weeks begin on Monday. */
    private static final long ORIGIN = Instant.parse("0001-01-01T00:00:00Z").toEpochMilli();

    public Calendar {
        Objects.requireNonNull(zone, "zone");
    }

    /**
     * Decides whether a job that starts at the time {@code asked} is due. If so, it returns a new run. If not, it
     * returns the last recorded run. Three rules apply, in which a boundary is the start of a period:
     * <ul>
     * <li>A start up to one margin before a boundary counts for the new period, because schedulers fire at the
     *     boundary.
     * <li>No run starts within one margin after the last. Otherwise, a job that is scheduled about one margin before
     *     the boundary could run twice, once for each period.
     * <li>If the last run started early, before the period that it counts for, the next may start up to two margins
     *     before its own period. Otherwise, such a job could skip a period.
     * </ul>
     */
    @Override
    public RecordedRun runFor(String key, RunRecord record, Instant asked) {
        long now = asked.toEpochMilli();
        long marginMs = Math.min(MAX_MARGIN_MS, lengthMs / 4);
        long period = start(now + marginMs);
        // Runs for a period have no value, so "" finds the latest of them. It is null if there is none.
        RecordedRun last = record.find("");
        if (last != null) {
            long started = last.started().toEpochMilli();
            // done is the start of the period that the last run counts for. It is computed again, because the run may
            // have been recorded with another period length or zone.
            long done = start(Math.max(last.period().toEpochMilli(), started));
            refuseFuture(key, last, done);
            // The third rule: the last run started early, and one margin does not reach a new period. So try two
            // margins.
            if (started < done && period <= done) {
                period = start(now + 2 * marginMs);
            }
            // The job is not due if this period has had its run, or if the last run started less than a margin ago
            // (second rule).
            if (period <= done || now - started < marginMs) {
                return last;
            }
        }
        // The new run has no value, and no holder or token yet. In the state TRYING, it does not keep the job from
        // running.
        return new RecordedRun(Instant.ofEpochMilli(period), "", asked, "", 0, RecordedRun.TRYING, "");
    }

    /**
     * Throws if the last run belongs to a future period, which means that a clock is wrong. To allow for early starts
     * and for clocks that differ, a period that begins within a minute (3 * MAX_MARGIN_MS) is accepted.
     *
     * @param itsPeriod the start of the last run's period
     */
    private void refuseFuture(String key, RecordedRun last, long itsPeriod) {
        Instant now = clock.instant();
        if (itsPeriod > start(now.toEpochMilli() + 3 * MAX_MARGIN_MS)) {
            throw new FencepostException("key " + key + " has a run in the future: " + last.holder() + " started it at " + last.started()
                    + ", and here it is " + now + ". Correct the wrong clock; if it was that machine's, delete the key");
        }
    }

    /**
     * Returns the start of the period that contains the instant. It allows for changes of the zone's offset, such as
     * daylight saving time.
     */
    long start(long instant) {
        long t = instant;
        while (true) {
            // into is how far t is into its period, by local time. start is right unless the offset has changed within
            // the period.
            long into = Math.floorMod(wall(t) - ORIGIN, lengthMs);
            long start = t - into;
            // change is the latest change of the zone's offset at or before t, or null if there has never been one.
            ZoneOffsetTransition change = zone.getRules().previousTransition(Instant.ofEpochMilli(t + 1));
            if (change == null) {
                return start;
            }
            long changed = change.getInstant().toEpochMilli();
            // Compare two local times: that just before the change, and the period's boundary. If the boundary is
            // later, the period did not begin before the change. It began at start, or at the change if the clocks
            // jumped over the boundary.
            if (wall(changed - 1) < wall(t) - into) {
                return Math.max(start, changed);
            }
            t = changed - 1; // the period began before the change, so repeat with the earlier offset
        }
    }

    /**
     * Returns the zone's local time at the instant t. For periods of up to an hour, it ignores the whole hours of the
     * zone's offset, so that the hour that repeats at the end of daylight saving time has periods of its own.
     */
    private long wall(long t) {
        long offsetMs = zone.getRules().getOffset(Instant.ofEpochMilli(t)).getTotalSeconds() * 1000L;
        return t + (lengthMs <= HOUR_MS ? offsetMs % HOUR_MS : offsetMs);
    }
}

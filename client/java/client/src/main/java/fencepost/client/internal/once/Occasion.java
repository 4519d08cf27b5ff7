package fencepost.client.internal.once;

import java.time.Instant;

/** What a job runs once for: each period ({@link Calendar}), or one value ({@link RunValue}). */
public sealed interface Occasion permits Calendar, RunValue {
    /**
     * Decides whether the job is due. If the job's record shows that it has already run for this period or value, this
     * returns that earlier run. Otherwise it returns a new run, which has no holder or token yet. The new run's state
     * is TRYING, which means that it does not yet keep the job from running.
     *
     * @param key the key that stores the record, for error messages
     * @param asked when this machine asked to run the job
     */
    RecordedRun runFor(String key, RunRecord record, Instant asked);
}

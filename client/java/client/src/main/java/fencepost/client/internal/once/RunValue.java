package fencepost.client.internal.once;

import fencepost.client.FencepostException;
import fencepost.client.internal.http.Names;
import java.time.Instant;

/**
 * Decides whether a job that runs once per value is due. The value is a string that names the run, such as its
 * scheduled time.
 */
public record RunValue(String value) implements Occasion {
    private static final int MAX_BYTES = 128;

    public RunValue {
        int bytes = Names.utf8(value).length;
        if (bytes == 0 || value.chars().anyMatch(Character::isISOControl)) {
            throw new IllegalArgumentException(
                    "the value of a run must be text of 1 to " + MAX_BYTES + " bytes, without control characters");
        }
        if (bytes > MAX_BYTES) {
            throw new IllegalArgumentException("the value of a run has " + bytes + " bytes, and the limit is " + MAX_BYTES);
        }
    }

    /**
     * Returns the recorded run for this value if there is one, and otherwise a new run.
     *
     * @param key the key that stores the job's record, for the error message
     * @param asked when this machine asked to run the job
     */
    @Override
    public RecordedRun runFor(String key, RunRecord record, Instant asked) {
        RecordedRun last = record.find(value);
        if (last != null) {
            return last;
        }
        // The record keeps only the latest values. If this value is a date no later than one that was dropped, the job
        // may already have run for it.
        if (record.forgot(value)) {
            throw new FencepostException("can't tell whether the job has run for " + value + ": key " + key + " has the last "
                    + RunRecord.MAX_VALUES + " values, and none up to " + record.forgotten());
        }
        // The new run has no period, and no holder or token yet. In the state TRYING, it does not keep the job from
        // running.
        return new RecordedRun(null, value, asked, "", 0, RecordedRun.TRYING, "");
    }
}

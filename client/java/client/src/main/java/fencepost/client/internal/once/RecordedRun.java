package fencepost.client.internal.once;

import fencepost.client.Run;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * One run in the record of a job that runs once (docs/reference/job-record.md). A run <em>counts</em> if it keeps the
 * job from running again for the same period or value.
 *
 * @param period the start of the run's period, or null if the job runs once per value
 * @param value the value that names the run, or the empty string if the job runs once per period
 * @param started when the run's machine asked to run the job
 * @param state TRYING, DONE or STARTED
 * @param lateAt from when the job is late, as 'fencepost lock' has stored it, or the empty string. This client only
 *     keeps it, so that a later run that hangs or fails still makes the job late
 */
public record RecordedRun(Instant period, String value, Instant started, String holder, long token, String state, String lateAt) {
    /** The run is in progress, or has failed. It does not count. */
    public static final String TRYING = "trying";
    /** The run has succeeded, and counts. */
    public static final String DONE = "done";
    /** The run of an at-most-once job has begun. It counts, whether or not it succeeds. */
    public static final String STARTED = "started";

    /** Parses a run from its JSON object, and returns null if that is not a valid run. */
    static RecordedRun parse(Document run) {
        // RunRecord.instant parses an RFC 3339 timestamp, and returns null for any other text.
        Instant period = RunRecord.instant(run.text("period"));
        Instant started = RunRecord.instant(run.text("started"));
        String value = run.text("value");
        // named: the run says what it is for. It must have either a valid period or a value, but not both.
        boolean named = run.has("period") ? period != null && value.isEmpty() : !value.isEmpty();
        if (!named || started == null || !List.of(TRYING, DONE, STARTED).contains(run.text("state"))) {
            return null;
        }
        return new RecordedRun(period, value, started, run.text("holder"), run.number("token"), run.text("state"), run.text("late_at"));
    }

    /** Returns the run as a JSON object. A field whose value is null is left out. */
    Map<String, Object> document() {
        return Json.object("period", period == null ? null : RunRecord.format(period), "value", value.isEmpty() ? null : value,
                "started", RunRecord.format(started), "holder", holder, "token", token, "state", state,
                "late_at", lateAt.isEmpty() ? null : lateAt);
    }

    public boolean counts() {
        return !state.equals(TRYING);
    }

    /** Returns a copy with this holder and fencing token. */
    public RecordedRun by(String newHolder, long newToken) {
        return new RecordedRun(period, value, started, newHolder, newToken, state, lateAt);
    }

    /** Returns a copy in this state. */
    public RecordedRun in(String newState) {
        return new RecordedRun(period, value, started, holder, token, newState, lateAt);
    }

    /** Converts this run to the type of the public API. */
    public Run run() {
        return new Run(Optional.ofNullable(period), value.isEmpty() ? Optional.empty() : Optional.of(value), started, holder, token);
    }
}

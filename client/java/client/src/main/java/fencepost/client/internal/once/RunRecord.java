package fencepost.client.internal.once;

import fencepost.client.FencepostException;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import java.nio.charset.StandardCharsets;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The record of a job that runs once: the list of its runs, which is stored as JSON in a key
 * (docs/reference/job-record.md). Clients in all languages share the record, so this must agree with
 * client/oncerecord.go.
 *
 * <p>A run is either for a period or for a value, which is a string that names the run. A run <em>counts</em>, and so
 * keeps the job from running again, if it has succeeded, or if it has started and the job is at most once. The record
 * keeps the run of the latest period, and those of the latest MAX_VALUES values.
 *
 * @param runs the runs, oldest first
 * @param forgotten marks how far old values were dropped from a full record. Of the dropped values that begin with a
 *     date, such as 2026-01-31, it is the latest; it is empty if there is none. The record can no longer tell whether
 *     the job has run for values up to this one
 */
public record RunRecord(List<RecordedRun> runs, String forgotten) {
    public static final RunRecord EMPTY = new RunRecord(List.of(), "");

    static final int MAX_VALUES = 200;

    /** Its groups are: 1 the date and time, 2 the fraction of a second, and 3 to 5 the offset's sign, hours and minutes. */
    private static final Pattern RFC_3339 =
            Pattern.compile("(\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d)(?:[.,](\\d{1,9})\\d*)?(?:Z|([-+])(\\d\\d):(\\d\\d))");
    private static final int DATE_LENGTH = "2026-01-01".length();

    /** Parses the JSON stored in the key, and keeps only the runs that count. It throws if the JSON is no valid record. */
    public static RunRecord parse(String key, String json) {
        Document document = Document.parse(json);
        List<RecordedRun> runs = document.objects("runs").stream().map(RecordedRun::parse).toList();
        boolean validForgotten = !document.has("forgotten") || document.hasText("forgotten");
        // RecordedRun.parse returns null for an invalid run.
        if (runs.isEmpty() || runs.contains(null) || !validForgotten) {
            throw new FencepostException("key " + key + " is no record of runs, so delete it or give the job another name");
        }
        return new RunRecord(runs.stream().filter(RecordedRun::counts).toList(), document.text("forgotten"));
    }

    public String toJson() {
        List<Map<String, Object>> documents = runs.stream().map(RecordedRun::document).toList();
        return Json.write(Json.object("runs", documents, "forgotten", forgotten.isEmpty() ? null : forgotten));
    }

    /**
     * Returns the run for a value, or null if there is none. A run for a period has the empty string as its value, so
     * {@code find("")} returns the run of the latest period.
     */
    RecordedRun find(String value) {
        String wanted = comparable(value);
        return runs.stream().filter(run -> comparable(run.value()).equals(wanted)).findFirst().orElse(null);
    }

    /**
     * Returns a copy of the record with the run appended. If the run counts and is for a period, it replaces the
     * earlier period's run. If it counts and is for a value, it pushes out the oldest value of a full record. A run
     * that does not count removes nothing.
     */
    public RunRecord with(RecordedRun run) {
        // values has the runs that are for a value. A counting run for a period keeps only those, and so drops the
        // earlier period's run.
        List<RecordedRun> values = runs.stream().filter(old -> !old.value().isEmpty()).toList();
        List<RecordedRun> kept = new ArrayList<>(run.counts() && run.value().isEmpty() ? values : runs);
        String latestDropped = forgotten;
        if (run.counts() && !run.value().isEmpty() && values.size() >= MAX_VALUES) {
            kept.remove(values.get(0));
            String dropped = comparable(values.get(0).value());
            // The dropped value becomes the new forgotten if it begins with a date, is before the new run's value, and
            // is after the old forgotten. Without the second condition, a date that was mistyped into the future would
            // make the job refuse all dates before it.
            if (beginsWithDate(dropped) && compare(dropped, comparable(run.value())) < 0 && compare(dropped, forgotten) > 0) {
                latestDropped = dropped;
            }
        }
        kept.add(run);
        return new RunRecord(kept, latestDropped);
    }

    /**
     * Returns whether a run for this value may have been dropped from the record. That can be known only for values
     * that begin with a date, because only those have a known order.
     */
    boolean forgot(String value) {
        return beginsWithDate(value) && compare(comparable(value), forgotten) <= 0;
    }

    /** Compares two strings by their UTF-8 bytes, as the Go client does. */
    private static int compare(String a, String b) {
        return Arrays.compareUnsigned(a.getBytes(StandardCharsets.UTF_8), b.getBytes(StandardCharsets.UTF_8));
    }

    /**
     * Rewrites an RFC 3339 timestamp in UTC, so that the same instant compares equal in every zone. Other values are
     * unchanged.
     */
    private static String comparable(String value) {
        Instant instant = instant(value);
        return instant == null ? value : format(instant);
    }

    /** Parses an RFC 3339 timestamp, and returns null for any other text. */
    static Instant instant(String text) {
        Matcher parts = RFC_3339.matcher(text);
        if (!parts.matches()) {
            return null;
        }
        try {
            String fraction = Objects.requireNonNullElse(parts.group(2), "0");
            Instant asIfUtc = OffsetDateTime.parse(parts.group(1) + "." + fraction + "Z").toInstant();
            if (parts.group(3) == null) {
                return asIfUtc;
            }
            Duration offset = Duration.ofHours(Long.parseLong(parts.group(4))).plusMinutes(Long.parseLong(parts.group(5)));
            return parts.group(3).equals("+") ? asIfUtc.minus(offset) : asIfUtc.plus(offset);
        } catch (DateTimeException e) {
            return null;
        }
    }

    /**
     * Formats an instant in RFC 3339, in UTC. Unlike Instant.toString, it leaves out all trailing zeros of the
     * fraction.
     */
    static String format(Instant instant) {
        return DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(instant.atOffset(ZoneOffset.UTC));
    }

    private static boolean beginsWithDate(String value) {
        return value.length() >= DATE_LENGTH && instant(value.substring(0, DATE_LENGTH) + "T00:00:00Z") != null;
    }
}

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
 * The value of a job's key. All clients share it, so this must agree with client/oncerecord.go.
 *
 * @param runs the oldest first: the last period, and the last values
 * @param forgotten the latest date among the values that were dropped, or empty
 */
public record RunRecord(List<RecordedRun> runs, String forgotten) {
    public static final RunRecord EMPTY = new RunRecord(List.of(), "");

    static final int MAX_VALUES = 200;

    private static final Pattern RFC_3339 =
            Pattern.compile("(\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d)(?:[.,](\\d{1,9})\\d*)?(?:Z|([-+])(\\d\\d):(\\d\\d))");
    private static final int DATE_LENGTH = "2026-01-01".length();

    /** Returns the runs that count. */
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

    /** Returns the run for a value, or for the empty one that of the last period. It is null if there is none. */
    RecordedRun find(String value) {
        String wanted = comparable(value);
        return runs.stream().filter(run -> comparable(run.value()).equals(wanted)).findFirst().orElse(null);
    }

    /** Returns the record after one more run. An attempt replaces nothing. */
    public RunRecord with(RecordedRun run) {
        List<RecordedRun> values = runs.stream().filter(old -> !old.value().isEmpty()).toList();
        List<RecordedRun> kept = new ArrayList<>(run.counts() && run.value().isEmpty() ? values : runs);
        String latestDropped = forgotten;
        if (run.counts() && !run.value().isEmpty() && values.size() >= MAX_VALUES) {
            kept.remove(values.get(0));
            String dropped = comparable(values.get(0).value());
            // A date that was mistyped into the future must not block all dates before it.
            if (beginsWithDate(dropped) && compare(dropped, comparable(run.value())) < 0 && compare(dropped, forgotten) > 0) {
                latestDropped = dropped;
            }
        }
        kept.add(run);
        return new RunRecord(kept, latestDropped);
    }

    /** Returns whether a value may have been dropped. Only of dates is the order known. */
    boolean forgot(String value) {
        return beginsWithDate(value) && compare(comparable(value), forgotten) <= 0;
    }

    /** Compares by bytes, as Go does. */
    private static int compare(String a, String b) {
        return Arrays.compareUnsigned(a.getBytes(StandardCharsets.UTF_8), b.getBytes(StandardCharsets.UTF_8));
    }

    /** Spells an instant the same way in every time zone. */
    private static String comparable(String value) {
        Instant instant = instant(value);
        return instant == null ? value : format(instant);
    }

    /** Returns null for text that is not in RFC 3339. */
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

    /** This formatter, unlike Instant's own, leaves out all zeros at the end of a fraction. */
    static String format(Instant instant) {
        return DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(instant.atOffset(ZoneOffset.UTC));
    }

    private static boolean beginsWithDate(String value) {
        return value.length() >= DATE_LENGTH && instant(value.substring(0, DATE_LENGTH) + "T00:00:00Z") != null;
    }
}

package fencepost.jdbc;

import static fencepost.jdbc.Effect.CONFIGURES;
import static fencepost.jdbc.Effect.ENDS;
import static fencepost.jdbc.Effect.KEEPS;
import static fencepost.jdbc.Effect.MAKES_READ_ONLY;
import static fencepost.jdbc.Effect.MAY_END;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

class EffectTest {
    private static final Path CASES = Path.of("../../../testdata/sql");

    private static List<?> readCases(String file) throws IOException, ReflectiveOperationException {
        return readList(file, "cases");
    }

    /** Uses the client's JSON parser by reflection, because it is not exported to this module. */
    private static List<?> readList(String file, String name) throws IOException, ReflectiveOperationException {
        Class<?> parser = Class.forName("fencepost.client.internal.json.Document");
        Object document = parser.getMethod("parse", String.class).invoke(null, Files.readString(CASES.resolve(file)));
        return (List<?>) parser.getMethod("list", String.class).invoke(document, name);
    }

    /** See testdata/sql/README.md. */
    private static Effect effectOf(String verdict) {
        return switch (verdict) {
            case "set_transaction" -> CONFIGURES;
            case "set_read_only" -> MAKES_READ_ONLY;
            case "plain", "several", "setting", "release_savepoint", "rollback_to_savepoint" -> KEEPS;
            case "may_end", "may_end_midway", "ambiguous" -> MAY_END;
            case "begin", "commit", "rollback", "begin_with_settings", "commit_and_chain", "rollback_and_chain", "unfenceable" -> ENDS;
            default -> throw new IllegalArgumentException("unknown verdict " + verdict);
        };
    }

    private static void expect(Effect want, String dialect, String text) {
        if (!dialect.equals("mysql")) {
            assertEquals(want, Effect.of(text, Dialect.POSTGRES), "PostgreSQL: " + text);
        }
        if (!dialect.equals("postgres")) {
            assertEquals(want, Effect.of(text, Dialect.MYSQL), "MySQL: " + text);
        }
    }

    @Test
    void statementsGetTheVerdictsThatAllLanguagesShare() throws IOException, ReflectiveOperationException {
        List<?> cases = readCases("statements.json");
        assertFalse(cases.isEmpty());
        for (Object item : cases) {
            Map<?, ?> fields = (Map<?, ?>) item;
            Effect want = effectOf((String) fields.get("verdict"));
            expect(want, (String) fields.get("dialect"), (String) fields.get("text"));
        }
    }

    @Test
    void aLockBeforeTheSnapshotIsFoundAsInAllLanguages() throws IOException, ReflectiveOperationException {
        List<?> cases = readCases("locks.json");
        assertFalse(cases.isEmpty());
        for (Object item : cases) {
            Map<?, ?> fields = (Map<?, ?>) item;
            String text = (String) fields.get("text");
            assertEquals(fields.get("first"), FirstAccess.of(List.of(text)).name().toLowerCase(Locale.ROOT), text);
        }
    }

    @Test
    void aChangeToTheSessionIsFoundAsInAllLanguages() throws IOException, ReflectiveOperationException {
        List<?> cases = readCases("sessions.json");
        List<?> gaps = readList("sessions.json", "gaps");
        assertFalse(cases.isEmpty());
        for (Object item : cases) {
            Map<?, ?> fields = (Map<?, ?>) item;
            String text = (String) fields.get("text");
            Dialect dialect = fields.get("dialect").equals("postgres") ? Dialect.POSTGRES : Dialect.MYSQL;
            assertEquals(fields.get("changes"), SessionText.changesSession(text, dialect), text);
            for (Object gap : gaps) {
                String spread = gap + text.replace(" ", (String) gap) + gap;
                for (String variant : List.of(spread.toUpperCase(Locale.ROOT), spread.toLowerCase(Locale.ROOT))) {
                    assertEquals(fields.get("changes"), SessionText.changesSession(variant, dialect), variant);
                }
            }
        }
    }

    @Test
    void theBuiltInsAreThoseOfAllLanguages() throws IOException {
        assertEquals(String.join("|", Files.readAllLines(CASES.resolve("builtins.txt"))), SessionText.BUILT_IN.pattern());
    }

    @Test
    void aBatchWithSetTransactionDoesNotPrecedeTheGuard() {
        assertEquals(KEEPS, Effect.of(List.of("SET TRANSACTION READ WRITE", "DELETE FROM t"), Dialect.POSTGRES));
    }

    @Test
    void aCommitIsFoundBeforeAnyText() {
        String alphabet = "$a1/*-'\"`\\;#!Me \n";
        Random random = new Random(1);
        for (int i = 0; i < 20_000; i++) {
            StringBuilder text = new StringBuilder("COMMIT;");
            random.ints(random.nextInt(8), 0, alphabet.length()).forEach(index -> text.append(alphabet.charAt(index)));
            expect(ENDS, "both", text.toString());
        }
    }
}

package fencepost.jdbc;

import java.util.Locale;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Recognizes SQL that may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md. */
final class SessionText {
    private static final Pattern ON_ROWS = Pattern.compile(
            "(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
            + "DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) ");
    private static final String BUILT_IN = "PG_|CURRENT_|TXID_|GEN_RANDOM_|FENCEPOST|"
            + "(NEXTVAL|CURRVAL|LASTVAL|LAST_INSERT_ID|ROW_COUNT|NOW|CLOCK_TIMESTAMP|UUID|"
            + "VERSION|DATABASE|CONNECTION_ID|SLEEP|CAST|COALESCE|UNNEST|GENERATE_SERIES|SET_CONFIG)\\b";
    private static final Pattern ONLY_CALLS =
            Pattern.compile("\\s*SELECT\\s+(\\*\\s+FROM\\s+)?(?!" + BUILT_IN + ")[\\w.\"`]+\\s*\\((?!.*\\bFROM\\b)", Pattern.DOTALL);
    private static final Pattern STATE = Pattern.compile("\\b(PG_(TRY_)?ADVISORY_(UN)?LOCK\\w*|GET_LOCK|RELEASE_LOCK)\\s*\\(|"
            + "\\bSET_CONFIG\\s*\\((?![^()]*,\\s*TRUE\\s*\\))|@\\w+\\s*:=|\\bINTO\\s+(@|TEMP(ORARY)?\\s)|\\bWITH\\s+HOLD\\b");

    private SessionText() {
    }

    static boolean changesSession(String text, Dialect dialect) {
        String upper = text.toUpperCase(Locale.ROOT);
        boolean suspect = Stream.of("_CONFIG", "LOCK", "@", "TEMP", "HOLD").anyMatch(upper::contains); // much faster than the pattern
        if (suspect && STATE.matcher(upper).find() || ONLY_CALLS.matcher(upper).lookingAt()) {
            return true;
        }
        return !Effect.isPlainStatement(text) && !SqlTokens.statements(text, dialect).stream()
                .map(words -> String.join(" ", words) + " ")
                .allMatch(start -> ON_ROWS.matcher(start).lookingAt() || dialect == Dialect.POSTGRES && start.startsWith("SET LOCAL "));
    }
}

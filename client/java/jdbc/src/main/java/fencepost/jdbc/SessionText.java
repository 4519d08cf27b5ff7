package fencepost.jdbc;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Locale;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Recognizes SQL that may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md. */
final class SessionText {
    private static final Pattern ON_ROWS = Pattern.compile(
            "(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
            + "DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) ");
    private static final Pattern BUILT_IN = Pattern.compile(
            "SELECT|VALUES|FROM|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|UNION|CASE|WHEN|THEN|ELSE|ARRAY|ROW|"
            + "CAST|COALESCE|NULLIF|GREATEST|LEAST|EXTRACT|NEXTVAL|CURRVAL|LASTVAL|SETVAL|LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|"
            + "NOW|CLOCK_TIMESTAMP|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|"
            + "UNNEST|GENERATE_SERIES|SET_CONFIG|(PG_CATALOG\\.|FENCEPOST)\\S*|(PG_|CURRENT_|TXID_|GEN_RANDOM_|JSONB?_|TO_JSON)\\w*");
    private static final Pattern STATE = Pattern.compile(
            "\\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \\(|"
            + "@ \\S+ : =|\\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\\bCURSOR WITH HOLD\\b");
    private static final Pattern LOOKALIKES = Pattern.compile("SET_CONFIG \\([^()]*, TRUE \\)|\\b(INSERT|MERGE|REPLACE|IGNORE) INTO\\b");
    private static final Pattern QUERY = Pattern.compile("[ (\\d]*(SELECT|VALUES|WITH) ");
    private static final Pattern NAME = Pattern.compile("[\"_\\p{L}]");

    private static final class Parentheses {
        boolean query;
        boolean table;
        boolean call;
    }

    private SessionText() {
    }

    static boolean changesSession(String text, Dialect dialect) {
        if (!isOnRows(text, dialect)) {
            return true;
        }
        String upper = text.toUpperCase(Locale.ROOT);
        boolean suspect = Stream.of("_CONFIG", "LOCK", "@", "TEMP", "HOLD").anyMatch(upper::contains); // much faster than the patterns
        if (!suspect && Effect.isPlainStatement(text) && !upper.startsWith("SELECT")) {
            return false;
        }
        String code = SqlTokens.normalize(text, dialect);
        return suspect && STATE.matcher(LOOKALIKES.matcher(code).replaceAll("")).find()
                || Stream.of(code.split(";")).anyMatch(SessionText::callsWithoutTable);
    }

    private static boolean isOnRows(String text, Dialect dialect) {
        return Effect.isPlainStatement(text) || SqlTokens.statements(text, dialect).stream()
                .map(words -> String.join(" ", words) + " ")
                .allMatch(start -> ON_ROWS.matcher(start).lookingAt() || dialect == Dialect.POSTGRES && start.startsWith("SET LOCAL "));
    }

    /** Tells whether a normalized statement is a query of no table that calls an unknown function. */
    private static boolean callsWithoutTable(String statement) {
        if (!QUERY.matcher(statement).lookingAt()) {
            return false;
        }
        Parentheses top = new Parentheses();
        Deque<Parentheses> open = new ArrayDeque<>();
        open.push(top);
        String[] words = ("; " + statement + "; ;").split(" ");
        for (int i = 1; i < words.length - 2 && !top.table; i++) {
            Parentheses inner = open.element();
            switch (words[i]) {
                case "(" -> open.push(new Parentheses());
                case ")" -> {
                    if (inner != top) {
                        open.pop();
                        open.element().call |= inner.call && !inner.table;
                    }
                }
                case "SELECT" -> inner.query = true;
                case "INSERT", "UPDATE", "DELETE", "MERGE", "JOIN" -> inner.table = true;
                case "FROM" -> inner.table |=
                        inner.query && !words[i - 1].equals("DISTINCT") && !words[i + 1].equals("DUAL") && !isUnknownCall(words, i + 1);
                default -> inner.call |= isUnknownCall(words, i);
            }
        }
        return top.call && !top.table;
    }

    /** After AS and ::, a type or an alias may have parentheses. */
    private static boolean isUnknownCall(String[] words, int i) {
        return words[i + 1].equals("(") && !words[i - 1].equals("AS") && !words[i - 1].equals(":")
                && NAME.matcher(words[i]).lookingAt() && !BUILT_IN.matcher(words[i]).matches();
    }
}

package fencepost.jdbc;

import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Recognizes SQL that may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md. */
final class SessionText {
    private static final Pattern ON_ROWS = Pattern.compile(
            "(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
            + "DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) ");
    static final Pattern BUILT_IN = Pattern.compile(
            "SELECT|DISTINCT|VALUES|FROM|JOIN|ON|USING|WHERE|BY|LIMIT|OFFSET|UNION|EXCEPT|INTERSECT|AS|MATERIALIZED|"
            + "AND|OR|NOT|IN|ANY|ALL|EXISTS|BETWEEN|I?LIKE|CASE|WHEN|THEN|ELSE|ARRAY|ROW|INTERVAL|ZONE|VARYING|"
            + "CAST|CONVERT|COALESCE|NULLIF|IF|IFNULL|GREATEST|"
            + "LEAST|COUNT|SUM|MIN|MAX|AVG|ROUND|TRUNC|FLOOR|CEIL(ING)?|ABS|MOD|POWER|RAND(OM)?|"
            + "HASHTEXT(EXTENDED)?|MD5|SHA[0-9]+|CRC32|(EN|DE)CODE|(UN)?HEX|LOWER|UPPER|(CHAR_)?LENGTH|CONCAT(_WS)?|FORMAT|"
            + "LEFT|RIGHT|SUBSTR(ING)?|[BLR]?TRIM|[LR]PAD|REPLACE|SPLIT_PART|STRING_(AGG|TO_ARRAY|TO_TABLE)|"
            + "NOW|AGE|EXTRACT|TIMEZONE|DATE(DIFF|_ADD|_SUB|_PART|"
            + "_TRUNC|_FORMAT)?|TIMESTAMPDIFF|MAKE_(INTERVAL|DATE|TIME|TIMESTAMP(TZ)?)|"
            + "(CLOCK|STATEMENT|TRANSACTION|UNIX|UTC)_TIMESTAMP|TO_(CHAR|DATE|NUMBER|TIMESTAMP|REGCLASS|JSONB?)|"
            + "JSONB?_(AGG|EXTRACT|(BUILD_)?(OBJECT|ARRAY)|(EACH|"
            + "ARRAY_ELEMENTS)(_TEXT)?|(TO|POPULATE)_RECORD(SET)?|TABLE)|(ROW|ARRAY)_TO_JSON|"
            + "ARRAY_(AGG|LENGTH|TO_STRING)|CARDINALITY|UNNEST|GENERATE_SERIES|NEXTVAL|CURRVAL|LASTVAL|SETVAL|GEN_RANDOM_(UUID|BYTES)|"
            + "LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|SET_CONFIG|"
            + "CURRENT_(SETTING|DATABASE|SCHEMAS?|QUERY|USER|ROLE|DATE|TIME|TIMESTAMP)|(PG_CATALOG\\.|FENCEPOST)\\S*|(PG_|TXID_)\\w*");
    private static final Pattern STATE = Pattern.compile(
            "\\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \\(|"
            + "@ \\S+ : =|\\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\\bCURSOR WITH HOLD\\b");
    private static final Pattern LOOKALIKES = Pattern.compile("SET_CONFIG \\([^()]*, TRUE \\)|\\b(INSERT|MERGE|REPLACE|IGNORE) INTO\\b");
    private static final Pattern QUERY = Pattern.compile("[ (\\d]*(SELECT|VALUES|WITH) ");
    private static final Pattern NAME = Pattern.compile("[\"_\\p{L}]");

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
        String[] words = ("; ; ; " + statement.strip() + " ; ;").split(" ");
        Set<String> notTables = new HashSet<>(List.of("DUAL"));
        boolean calls = false;
        boolean inFrom = false;
        int skipTo = 0;
        for (int i = 3; i < words.length - 2; i++) {
            String before = words[i - 1];
            String word = words[i];
            if (i < skipTo || !NAME.matcher(word).lookingAt()) {
                continue;
            }
            if (isOneOf(word, "INSERT", "UPDATE", "DELETE", "MERGE") && isOneOf(before, "(", ")")) {
                return false;
            }
            if (isOneOf(word, "FROM", "BY") || word.equals("SELECT") && !before.equals("(")) {
                inFrom = word.equals("FROM") && !before.equals("DISTINCT") && !words[i - 3].equals("EXTRACT");
            } else if (words[i + 1].equals("AS") && isOneOf(words[i + 2], "(", "NOT", "MATERIALIZED")) {
                notTables.add(word);
            } else if (words[i + 1].equals("(") && !BUILT_IN.matcher(word).matches()) {
                calls |= !isOneOf(before, "AS", ":", ")"); // a type or an alias may have parentheses
                skipTo = closingParenthesis(words, i + 1);
            } else if ((before.equals("JOIN") || inFrom && isOneOf(before, "FROM", ",")) && !notTables.contains(word)) {
                return false;
            }
        }
        return calls;
    }

    private static int closingParenthesis(String[] words, int opening) {
        int depth = 0;
        for (int i = opening; i < words.length; i++) {
            if (words[i].equals("(")) {
                depth++;
            } else if (words[i].equals(")")) {
                depth--;
            }
            if (depth == 0) {
                return i;
            }
        }
        return words.length;
    }

    private static boolean isOneOf(String word, String... choices) {
        return List.of(choices).contains(word);
    }
}

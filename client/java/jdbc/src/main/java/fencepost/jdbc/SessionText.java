package fencepost.jdbc;

import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Recognizes SQL that may leave a setting or a lock on the database session after its transaction, or that is meant to
 * undo one. If a job has run such SQL and is later refused, its connection is discarded. See testdata/sql/README.md.
 */
final class SessionText {
    /** The first words of statements that don't in themselves change the session. */
    private static final Pattern ON_ROWS = Pattern.compile(
            "(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
            + "DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) ");
    /** Keywords and known functions. Any other name before a parenthesis counts as an unknown function. */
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
    /** Functions and clauses that set or undo session state, such as advisory locks, variables and temporary tables. */
    private static final Pattern STATE = Pattern.compile(
            "\\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \\(|"
            + "@ \\S+ : =|\\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\\bCURSOR WITH HOLD\\b");
    /** Harmless SQL that STATE could match, and that is therefore removed first. */
    private static final Pattern LOOKALIKES = Pattern.compile("SET_CONFIG \\([^()]*, TRUE \\)|\\b(INSERT|MERGE|REPLACE|IGNORE) INTO\\b");
    private static final Pattern QUERY = Pattern.compile("[ (\\d]*(SELECT|VALUES|WITH) ");
    /** Matches the start of a name or keyword: a quote, an underscore or a letter. */
    private static final Pattern NAME = Pattern.compile("[\"_\\p{L}]");

    private SessionText() {
    }

    /**
     * Reports whether the SQL may change the session. It may if a statement's first words are not known to be harmless,
     * if it uses something in STATE, or if it is a query that only calls an unknown function.
     */
    static boolean changesSession(String text, Dialect dialect) {
        if (!isOnRows(text, dialect)) {
            return true;
        }
        String upper = text.toUpperCase(Locale.ROOT);
        // STATE can match only if one of these words occurs, and looking for them is much faster than the patterns.
        boolean suspect = Stream.of("_CONFIG", "LOCK", "@", "TEMP", "HOLD").anyMatch(upper::contains);
        // A single INSERT, UPDATE or DELETE without those words is harmless. A SELECT must still be checked for calls.
        if (!suspect && Effect.isPlainStatement(text) && !upper.startsWith("SELECT")) {
            return false;
        }
        // The normalized text is in upper case, has no comments or string contents, and has a space after each word or
        // sign. The patterns above are written for that form.
        String code = SqlTokens.normalize(text, dialect);
        return suspect && STATE.matcher(LOOKALIKES.matcher(code).replaceAll("")).find()
                || Stream.of(code.split(";")).anyMatch(SessionText::callsWithoutTable);
    }

    /** Reports whether the first words of every statement are harmless: they match ON_ROWS, or PostgreSQL's SET LOCAL. */
    private static boolean isOnRows(String text, Dialect dialect) {
        return Effect.isPlainStatement(text) || SqlTokens.statements(text, dialect).stream()
                .map(words -> String.join(" ", words) + " ")
                .allMatch(start -> ON_ROWS.matcher(start).lookingAt() || dialect == Dialect.POSTGRES && start.startsWith("SET LOCAL "));
    }

    /**
     * Reports whether a normalized statement is a query that reads no table and calls an unknown function, such as
     * {@code SELECT set_tenant(7)}. Such a query counts as a change of the session.
     */
    private static boolean callsWithoutTable(String statement) {
        if (!QUERY.matcher(statement).lookingAt()) {
            return false;
        }
        // The semicolons are padding, so that the loop can look three words back and two words ahead.
        String[] words = ("; ; ; " + statement.strip() + " ; ;").split(" ");
        // Names that may follow FROM without being tables: the dummy table DUAL, and the names of WITH queries.
        Set<String> notTables = new HashSet<>(List.of("DUAL"));
        // True once a call of an unknown function has been found.
        boolean calls = false;
        // True inside a FROM clause, where a comma is followed by another table.
        boolean inFrom = false;
        // The words before this index are an unknown function's arguments, and are skipped.
        int skipTo = 0;
        for (int i = 3; i < words.length - 2; i++) {
            String before = words[i - 1];
            String word = words[i];
            if (i < skipTo || !NAME.matcher(word).lookingAt()) {
                continue;
            }
            // A write inside or after a WITH clause uses a table.
            if (isOneOf(word, "INSERT", "UPDATE", "DELETE", "MERGE") && isOneOf(before, "(", ")")) {
                return false;
            }
            // FROM begins a list of tables. ORDER BY, GROUP BY, or a SELECT that is not a subquery ends it.
            if (isOneOf(word, "FROM", "BY") || word.equals("SELECT") && !before.equals("(")) {
                // The FROM in IS DISTINCT FROM or in EXTRACT(x FROM y) begins no list of tables.
                inFrom = word.equals("FROM") && !before.equals("DISTINCT") && !words[i - 3].equals("EXTRACT");
            } else if (words[i + 1].equals("AS") && isOneOf(words[i + 2], "(", "NOT", "MATERIALIZED")) {
                notTables.add(word); // the name of a WITH query
            } else if (words[i + 1].equals("(") && !BUILT_IN.matcher(word).matches()) {
                calls |= !isOneOf(before, "AS", ":", ")"); // after these, the name is a type or an alias, and no function
                skipTo = closingParenthesis(words, i + 1); // a table in the arguments doesn't count
            } else if ((before.equals("JOIN") || inFrom && isOneOf(before, "FROM", ",")) && !notTables.contains(word)) {
                // The word stands where a table's name does, so the query reads a table.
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

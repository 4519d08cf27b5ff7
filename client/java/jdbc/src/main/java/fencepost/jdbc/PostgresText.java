package fencepost.jdbc;

import java.util.List;
import java.util.regex.Pattern;

/** Recognizes the statements of PostgreSQL whose meaning changes if they get a transaction of their own. */
final class PostgresText {
    private static final Pattern HOLD = Pattern.compile("\\bHOLD\\b", Pattern.CASE_INSENSITIVE);

    private PostgresText() {
    }

    /**
     * Reports whether the SQL is a statement that works only in a transaction, such as LOCK or SAVEPOINT. In
     * auto-commit mode, the server answers it with an error or a warning, and does nothing.
     */
    static boolean needsTransaction(List<String> texts) {
        // Only a single statement counts, and a plain SELECT, INSERT, UPDATE or DELETE never does.
        if (!SqlTokens.isSingle(texts) || Effect.isPlainStatement(texts.get(0))) {
            return false;
        }
        String text = texts.get(0);
        return SqlTokens.statements(text, Dialect.POSTGRES).stream().anyMatch(words -> switch (words.get(0)) {
            case "LOCK", "SAVEPOINT", "RELEASE" -> true;
            case "ROLLBACK" -> words.contains("TO");
            case "SET" -> words.indexOf("LOCAL") == 1 || words.indexOf("CONSTRAINTS") == 1;
            // A cursor needs a transaction unless it is declared WITH HOLD.
            case "DECLARE" -> !HOLD.matcher(SqlTokens.withoutComments(text, Dialect.POSTGRES)).find();
            default -> false;
        });
    }
}

package fencepost.jdbc;

import java.util.List;
import java.util.regex.Pattern;

/** Recognizes the statements of PostgreSQL whose meaning changes if they get a transaction of their own. */
final class PostgresText {
    private static final Pattern HOLD = Pattern.compile("\\bHOLD\\b", Pattern.CASE_INSENSITIVE);

    private PostgresText() {
    }

    /** Tells whether the server answers this in auto-commit mode with an error or a warning, and does nothing. */
    static boolean needsTransaction(List<String> texts) {
        if (!SqlTokens.isSingle(texts) || Effect.isPlainStatement(texts.get(0))) {
            return false;
        }
        String text = texts.get(0);
        return SqlTokens.statements(text, Dialect.POSTGRES).stream().anyMatch(words -> switch (words.get(0)) {
            case "LOCK", "SAVEPOINT", "RELEASE" -> true;
            case "ROLLBACK" -> words.contains("TO");
            case "SET" -> words.indexOf("LOCAL") == 1 || words.indexOf("CONSTRAINTS") == 1;
            case "DECLARE" -> !HOLD.matcher(SqlTokens.withoutComments(text, Dialect.POSTGRES)).find();
            default -> false;
        });
    }
}

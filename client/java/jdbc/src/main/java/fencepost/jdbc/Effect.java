package fencepost.jdbc;

import java.util.Collections;
import java.util.List;

/**
 * What SQL does to the transaction in which it runs, judged by the first words of its statements.
 * This guards against mistakes: a program that wants to write unfenced has other ways.
 */
enum Effect {
    /** SET TRANSACTION, which must come before the guard. */
    CONFIGURES,
    /** SET TRANSACTION READ ONLY. */
    MAKES_READ_ONLY,
    KEEPS,
    /** Only the server knows, as with a MySQL procedure. */
    MAY_END,
    /** It ends the transaction, or begins one. */
    ENDS;

    static Effect of(List<String> texts, Dialect dialect) {
        if (texts.size() == 1) {
            return of(texts.get(0), dialect);
        }
        return texts.stream().map(text -> of(text, dialect)).reduce(KEEPS, Effect::stronger);
    }

    static Effect of(String text, Dialect dialect) {
        if (isPlainStatement(text)) {
            return KEEPS;
        }
        List<List<String>> statements = SqlTokens.statements(text, dialect);
        boolean postgres = dialect == Dialect.POSTGRES;
        Effect result = KEEPS;
        if (!postgres && text.contains("\\") && text.contains(";")) {
            result = MAY_END; // where its strings end depends on sql_mode
        } else if (statements.size() == 1 && isSetTransaction(statements.get(0))) {
            return Collections.indexOfSubList(statements.get(0), List.of("READ", "ONLY")) < 0 ? CONFIGURES : MAKES_READ_ONLY;
        }
        for (List<String> words : statements) {
            result = result.stronger(postgres ? inPostgres(words) : inMySql(words));
        }
        return result;
    }

    boolean precedesGuard() {
        return this == CONFIGURES || this == MAKES_READ_ONLY;
    }

    private Effect stronger(Effect other) {
        return compareTo(other) >= 0 ? this : other;
    }

    /** Recognizes most of what ORMs send, without the cost of splitting it into words. */
    private static boolean isPlainStatement(String text) {
        String verb = text.substring(0, Math.max(0, text.indexOf(' ')));
        return switch (verb) {
            case "SELECT", "INSERT", "UPDATE", "DELETE", "select", "insert", "update", "delete" -> text.indexOf(';') < 0;
            default -> false;
        };
    }

    private static boolean isSetTransaction(List<String> words) {
        return words.get(0).equals("SET") && word(words, 1).equals("TRANSACTION");
    }

    /** Knows the few statements that end a transaction. Procedures can't do so inside BEGIN. */
    private static Effect inPostgres(List<String> words) {
        return switch (words.get(0)) {
            case "BEGIN", "START", "COMMIT", "END", "ABORT" -> ENDS;
            case "ROLLBACK" -> ofRollback(words);
            case "PREPARE" -> word(words, 1).equals("TRANSACTION") ? ENDS : KEEPS;
            default -> KEEPS;
        };
    }

    /** Knows the statements that keep a transaction, since most others commit implicitly. */
    private static Effect inMySql(List<String> words) {
        String second = word(words, 1);
        return switch (words.get(0)) {
            case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "TABLE", "DO",
                    "SHOW", "EXPLAIN", "DESCRIBE", "DESC", "SAVEPOINT", "RELEASE", "PREPARE", "DEALLOCATE" -> KEEPS;
            case "ROLLBACK" -> ofRollback(words);
            case "CALL", "EXECUTE" -> MAY_END;
            case "CREATE", "DROP" -> second.equals("TEMPORARY") ? KEEPS : ENDS;
            case "LOAD" -> second.equals("DATA") || second.equals("XML") ? KEEPS : ENDS;
            case "SET" -> ofMySqlSet(words);
            default -> ENDS;
        };
    }

    private static Effect ofMySqlSet(List<String> words) {
        String second = word(words, 1);
        if (words.contains("AUTOCOMMIT") || second.equals("PASSWORD") || second.equals("DEFAULT")) {
            return ENDS;
        }
        return second.equals("STATEMENT") ? MAY_END : KEEPS; // MariaDB's SET STATEMENT ... FOR any other
    }

    private static Effect ofRollback(List<String> words) {
        return word(words, 1).equals("TO") || word(words, 2).equals("TO") ? KEEPS : ENDS;
    }

    private static String word(List<String> words, int index) {
        return index < words.size() ? words.get(index) : "";
    }
}

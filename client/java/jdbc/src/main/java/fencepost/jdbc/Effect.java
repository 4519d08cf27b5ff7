package fencepost.jdbc;

import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;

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
        boolean ambiguous = !postgres && isAmbiguous(text);
        if (!ambiguous && statements.size() == 1 && isSetTransaction(statements.get(0))) {
            return Collections.indexOfSubList(statements.get(0), List.of("READ", "ONLY")) < 0 ? CONFIGURES : MAKES_READ_ONLY;
        }
        Effect result = KEEPS;
        int mayCommit = 0;
        for (List<String> words : statements) {
            Effect next = postgres ? inPostgres(words) : inMySql(words);
            if (next == MAY_END && !wrapsPlainStatement(words)) {
                mayCommit++;
            }
            if (mayCommit > 1) {
                return ENDS; // the second could commit before the guard has run again
            }
            result = result.stronger(next);
        }
        return ambiguous ? result.stronger(MAY_END) : result;
    }

    boolean precedesGuard() {
        return this == CONFIGURES || this == MAKES_READ_ONLY;
    }

    private Effect stronger(Effect other) {
        return compareTo(other) >= 0 ? this : other;
    }

    /** Recognizes most of what ORMs send, without the cost of splitting it into words. */
    static boolean isPlainStatement(String text) {
        String verb = text.substring(0, Math.max(0, text.indexOf(' ')));
        return switch (verb) {
            case "SELECT", "INSERT", "UPDATE", "DELETE", "select", "insert", "update", "delete" -> text.indexOf(';') < 0;
            default -> false;
        };
    }

    /** Tells whether MySQL's sql_mode may decide where the strings end, and so where the statements do. */
    private static boolean isAmbiguous(String text) {
        return text.contains(";") && (text.contains("\\'") || text.contains("\\\""));
    }

    private static boolean isSetTransaction(List<String> words) {
        return words.get(0).equals("SET") && word(words, 1).equals("TRANSACTION");
    }

    /** Knows the few statements that end a transaction. Procedures can't do so inside BEGIN. */
    private static Effect inPostgres(List<String> words) {
        return switch (words.get(0)) {
            case "BEGIN", "START", "COMMIT", "END", "ABORT" -> ENDS;
            case "ROLLBACK" -> ofRollback(words);
            case "PREPARE" -> preparesTransaction(words) ? ENDS : KEEPS;
            default -> KEEPS;
        };
    }

    /** A transaction's name is a string, which may have the prefix U. Other words make it a statement named "transaction". */
    private static boolean preparesTransaction(List<String> words) {
        String third = word(words, 2);
        return word(words, 1).equals("TRANSACTION") && (third.isEmpty() || third.equals("U"));
    }

    /**
     * Knows the statements that keep a transaction, since most others commit implicitly.
     * It leaves out USE, after which the connection would call the guard of another database.
     */
    private static Effect inMySql(List<String> words) {
        String second = word(words, 1);
        return switch (words.get(0)) {
            case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "TABLE", "DO",
                    "SHOW", "EXPLAIN", "DESCRIBE", "DESC", "SAVEPOINT", "RELEASE", "PREPARE", "DEALLOCATE", "CHECKSUM" -> KEEPS;
            case "ROLLBACK" -> ofRollback(words);
            case "CALL", "EXECUTE" -> MAY_END;
            case "CREATE" -> createsTemporaryTable(words) ? KEEPS : ENDS;
            case "DROP" -> second.equals("TEMPORARY") ? KEEPS : ENDS;
            case "LOAD" -> second.equals("DATA") || second.equals("XML") ? KEEPS : ENDS;
            case "SET" -> ofMySqlSet(words);
            default -> ENDS;
        };
    }

    private static Effect ofMySqlSet(List<String> words) {
        String second = word(words, 1);
        if (maySetAutocommit(words) || second.equals("PASSWORD") || second.equals("DEFAULT")) {
            return ENDS;
        }
        return second.equals("STATEMENT") ? MAY_END : KEEPS; // MariaDB's SET STATEMENT ... FOR any other
    }

    /** Recognizes SET STATEMENT ... FOR a statement that keeps the transaction. */
    private static boolean wrapsPlainStatement(List<String> words) {
        int start = words.indexOf("FOR") + 1;
        return words.get(0).equals("SET") && start > 0 && start < words.size() && inMySql(words.subList(start, words.size())) == KEEPS;
    }

    /** Is false for a temporary sequence, whose creation commits. */
    private static boolean createsTemporaryTable(List<String> words) {
        int at = word(words, 1).equals("OR") ? 3 : 1; // OR REPLACE
        return word(words, at).equals("TEMPORARY") && word(words, at + 1).equals("TABLE");
    }

    /** Looks for the variable's name. In quotes, it counts only on the left of an assignment. */
    private static boolean maySetAutocommit(List<String> words) {
        return words.contains("AUTOCOMMIT") || Stream.of("`AUTOCOMMIT`", "'AUTOCOMMIT'", "\"AUTOCOMMIT\"")
                .anyMatch(name -> Collections.indexOfSubList(words, List.of(name, "=")) >= 0);
    }

    private static Effect ofRollback(List<String> words) {
        return word(words, 1).equals("TO") || word(words, 2).equals("TO") ? KEEPS : ENDS;
    }

    private static String word(List<String> words, int index) {
        return index < words.size() ? words.get(index) : "";
    }
}

package fencepost.jdbc;

import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;

/**
 * What SQL does to the transaction in which it runs, judged by the first words of its statements. The constants are in
 * order of strength, and several statements together have the strongest effect among them.
 *
 * <p>This classification only catches mistakes: an application that wants to write unfenced has other ways.
 */
enum Effect {
    /** SET TRANSACTION, which must come before the guard. */
    CONFIGURES,
    /** SET TRANSACTION READ ONLY. */
    MAKES_READ_ONLY,
    /** The transaction stays open. */
    KEEPS,
    /** The SQL may end the transaction, as a MySQL procedure can. Only the server knows whether it does. */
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
        // For each statement, this gives its first few words in upper case, or all words of a SET.
        List<List<String>> statements = SqlTokens.statements(text, dialect);
        boolean postgres = dialect == Dialect.POSTGRES;
        // True if it is uncertain where MySQL's statements end. The text may then hide a statement that commits.
        boolean ambiguous = !postgres && isAmbiguous(text);
        if (!ambiguous && statements.size() == 1 && isSetTransaction(statements.get(0))) {
            return Collections.indexOfSubList(statements.get(0), List.of("READ", "ONLY")) < 0 ? CONFIGURES : MAKES_READ_ONLY;
        }
        Effect result = KEEPS;
        // Counts the statements that may end the transaction.
        int mayCommit = 0;
        for (List<String> words : statements) {
            Effect next = postgres ? inPostgres(words) : inMySql(words);
            // MariaDB's SET STATEMENT ... FOR is classified as MAY_END, but isn't counted if it only runs a harmless
            // statement.
            if (next == MAY_END && !wrapsPlainStatement(words)) {
                mayCommit++;
            }
            if (mayCommit > 1) {
                // The first such statement may end the guarded transaction, and the second could then commit unguarded.
                return ENDS;
            }
            result = result.stronger(next);
        }
        return ambiguous ? result.stronger(MAY_END) : result;
    }

    /** Reports whether the SQL is a SET TRANSACTION, which must run before the guard. */
    boolean precedesGuard() {
        return this == CONFIGURES || this == MAKES_READ_ONLY;
    }

    private Effect stronger(Effect other) {
        return compareTo(other) >= 0 ? this : other;
    }

    /**
     * Reports whether the text is a single SELECT, INSERT, UPDATE or DELETE. This is a fast check for most of what ORMs
     * send. It doesn't split the text into words, and so misses some such statements.
     */
    static boolean isPlainStatement(String text) {
        String verb = text.substring(0, Math.max(0, text.indexOf(' ')));
        return switch (verb) {
            case "SELECT", "INSERT", "UPDATE", "DELETE", "select", "insert", "update", "delete" -> text.indexOf(';') < 0;
            default -> false;
        };
    }

    /**
     * Reports whether the text has both a semicolon and a backslash before a quote. MySQL's sql_mode then decides where
     * the strings end, and so where the statements end.
     */
    private static boolean isAmbiguous(String text) {
        return text.contains(";") && (text.contains("\\'") || text.contains("\\\""));
    }

    private static boolean isSetTransaction(List<String> words) {
        return words.get(0).equals("SET") && word(words, 1).equals("TRANSACTION");
    }

    /**
     * Classifies a PostgreSQL statement. Only a few statements end a transaction, and procedures can't do so inside
     * BEGIN.
     */
    private static Effect inPostgres(List<String> words) {
        return switch (words.get(0)) {
            case "BEGIN", "START", "COMMIT", "END", "ABORT" -> ENDS;
            case "ROLLBACK" -> ofRollback(words);
            case "PREPARE" -> preparesTransaction(words) ? ENDS : KEEPS;
            default -> KEEPS;
        };
    }

    /**
     * Recognizes PREPARE TRANSACTION 'name', as opposed to PREPARE transaction AS ..., which prepares a statement. The
     * list of words leaves out quoted strings. So the first form has no third word, or only the U of U&amp;'name'.
     */
    private static boolean preparesTransaction(List<String> words) {
        String third = word(words, 2);
        return word(words, 1).equals("TRANSACTION") && (third.isEmpty() || third.equals("U"));
    }

    /**
     * Classifies a MySQL or MariaDB statement. Most statements commit implicitly, so the default is ENDS. USE also
     * counts as ENDS, because afterwards the connection would call the guard of another database.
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
        // These can commit implicitly: SET autocommit, SET PASSWORD and SET DEFAULT ROLE.
        if (maySetAutocommit(words) || second.equals("PASSWORD") || second.equals("DEFAULT")) {
            return ENDS;
        }
        // MariaDB's SET STATEMENT ... FOR can run any other statement, including one that commits.
        return second.equals("STATEMENT") ? MAY_END : KEEPS;
    }

    /**
     * Recognizes MariaDB's {@code SET STATEMENT x = y FOR inner}, where the inner statement keeps the transaction open.
     */
    private static boolean wrapsPlainStatement(List<String> words) {
        int start = words.indexOf("FOR") + 1;
        return words.get(0).equals("SET") && start > 0 && start < words.size() && inMySql(words.subList(start, words.size())) == KEEPS;
    }

    /** Recognizes CREATE [OR REPLACE] TEMPORARY TABLE. A temporary sequence doesn't count, because creating one commits. */
    private static boolean createsTemporaryTable(List<String> words) {
        int at = word(words, 1).equals("OR") ? 3 : 1; // OR REPLACE
        return word(words, at).equals("TEMPORARY") && word(words, at + 1).equals("TABLE");
    }

    /** Reports whether a SET statement names the variable autocommit. A quoted name counts only if "=" follows it. */
    private static boolean maySetAutocommit(List<String> words) {
        return words.contains("AUTOCOMMIT") || Stream.of("`AUTOCOMMIT`", "'AUTOCOMMIT'", "\"AUTOCOMMIT\"")
                .anyMatch(name -> Collections.indexOfSubList(words, List.of(name, "=")) >= 0);
    }

    /** Classifies a ROLLBACK, which keeps the transaction only if it rolls back to a savepoint. */
    private static Effect ofRollback(List<String> words) {
        // The syntax is ROLLBACK [WORK | TRANSACTION] TO savepoint.
        return word(words, 1).equals("TO") || word(words, 2).equals("TO") ? KEEPS : ENDS;
    }

    private static String word(List<String> words, int index) {
        return index < words.size() ? words.get(index) : "";
    }
}

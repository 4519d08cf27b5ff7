package fencepost.jdbc;

import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Recognizes the statements of MariaDB and MySQL whose meaning changes if the guard runs just before them. */
final class MySqlText {
    private static final Pattern DIAGNOSTICS = Pattern.compile("\\b(ROW_COUNT|FOUND_ROWS)\\s*\\(\\s*\\)"
            + "|@@(SESSION\\.)?(WARNING|ERROR)_COUNT\\b|\\bSHOW\\s+(COUNT\\(\\*\\)\\s+)?(WARNINGS|ERRORS)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern SET = Pattern.compile("\\s*SET\\s", Pattern.CASE_INSENSITIVE);
    /**
     * Matches the parts of a SET that may affect more than its session: a function or subquery (a parenthesis), another
     * statement or a sequence (FOR, NEXTVAL), the server's settings (GLOBAL, PERSIST), or a comment, which MySQL may
     * execute.
     */
    private static final Pattern BEYOND_SESSION = Pattern.compile("\\(|\\bFOR\\b|NEXTVAL|GLOBAL|PERSIST|/\\*", Pattern.CASE_INSENSITIVE);
    private static final Pattern QUERY = Pattern.compile("[\\s(]*(SELECT|WITH)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern USE = Pattern.compile("\\s*USE\\b\\s*([\\w$]+|`[^`]+`)[\\s;]*", Pattern.CASE_INSENSITIVE);

    private MySqlText() {
    }

    /** Reports whether the first statement asks about the previously run statement, as ROW_COUNT() and SHOW WARNINGS do. */
    static boolean readsDiagnostics(List<String> texts) {
        return !texts.isEmpty() && DIAGNOSTICS.matcher(SqlTokens.firstMySqlStatement(texts.get(0))).find();
    }

    /**
     * Reports whether the SQL is a single SET that only changes the session. Such a statement begins no transaction, so
     * the job can still set its isolation level afterwards.
     */
    static boolean configuresSession(List<String> texts) {
        // Remove the comments, but only from a text without backslashes. With a backslash, sql_mode decides where a
        // string ends, so what looks like a comment may be code.
        List<String> code = texts.stream()
                .map(text -> text.contains("\\") ? text : SqlTokens.withoutComments(text, Dialect.MYSQL)).toList();
        return SqlTokens.isSingle(code) && SET.matcher(code.get(0)).lookingAt()
                && !BEYOND_SESSION.matcher(code.get(0)).find() && !readsDiagnostics(code);
    }

    /** Returns the name of the database if the SQL is a single USE statement, and otherwise null. */
    static String usedDatabase(List<String> texts) {
        // Several texts are never a single USE, so they are replaced with the empty string, which doesn't match.
        Matcher use = USE.matcher(texts.size() == 1 ? SqlTokens.withoutComments(texts.get(0), Dialect.MYSQL) : "");
        return use.matches() ? use.group(1).replace("`", "") : null;
    }

    /** Reports whether the first statement begins with SELECT or WITH. */
    static boolean isQuery(List<String> texts) {
        return !texts.isEmpty() && QUERY.matcher(SqlTokens.firstMySqlStatement(texts.get(0))).lookingAt();
    }
}

package fencepost.jdbc;

import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Recognizes the statements of MariaDB and MySQL whose meaning changes if the guard runs just before them. */
final class MySqlText {
    private static final Pattern DIAGNOSTICS = Pattern.compile("\\b(ROW_COUNT|FOUND_ROWS)\\s*\\(\\s*\\)"
            + "|@@(SESSION\\.)?(WARNING|ERROR)_COUNT\\b|\\bSHOW\\s+(COUNT\\(\\*\\)\\s+)?(WARNINGS|ERRORS)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern SET = Pattern.compile("\\s*SET\\s", Pattern.CASE_INSENSITIVE);
    /** What lets a SET reach beyond its session: a function, a subquery, a sequence, another statement, or the server's settings. */
    private static final Pattern BEYOND_SESSION = Pattern.compile("\\(|\\bFOR\\b|NEXTVAL|GLOBAL|PERSIST|/\\*", Pattern.CASE_INSENSITIVE);
    private static final Pattern QUERY = Pattern.compile("[\\s(]*(SELECT|WITH)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern USE = Pattern.compile("\\s*USE\\b\\s*([\\w$]+|`[^`]+`)[\\s;]*", Pattern.CASE_INSENSITIVE);

    private MySqlText() {
    }

    /** Tells whether the first statement asks about the one before it. */
    static boolean readsDiagnostics(List<String> texts) {
        return !texts.isEmpty() && DIAGNOSTICS.matcher(SqlTokens.firstMySqlStatement(texts.get(0))).find();
    }

    /** Tells whether the text only changes the session. That begins no transaction, so the job can still set its isolation level. */
    static boolean configuresSession(List<String> texts) {
        // With a backslash, sql_mode decides where a string ends, so what looks like a comment may be code.
        List<String> code = texts.stream()
                .map(text -> text.contains("\\") ? text : SqlTokens.withoutComments(text, Dialect.MYSQL)).toList();
        return SqlTokens.isSingle(code) && SET.matcher(code.get(0)).lookingAt()
                && !BEYOND_SESSION.matcher(code.get(0)).find() && !readsDiagnostics(code);
    }

    /** Returns the name in a lone USE, or else null. */
    static String usedDatabase(List<String> texts) {
        Matcher use = USE.matcher(texts.size() == 1 ? SqlTokens.withoutComments(texts.get(0), Dialect.MYSQL) : "");
        return use.matches() ? use.group(1).replace("`", "") : null;
    }

    static boolean isQuery(List<String> texts) {
        return !texts.isEmpty() && QUERY.matcher(SqlTokens.firstMySqlStatement(texts.get(0))).lookingAt();
    }
}

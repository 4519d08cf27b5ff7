package fencepost.jdbc;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.IntPredicate;
import java.util.regex.Pattern;

/**
 * A small lexer that splits SQL into statements and words, and skips comments and quoted text. The methods that skip
 * something take a position in the text, and return the position just after what they have skipped.
 */
final class SqlTokens {
    /** How many words of a statement are kept. The first few are enough to classify it. */
    private static final int WORDS_KEPT = 5;
    private static final Pattern NOT_IN_NAME = Pattern.compile("\\W");

    private final String text;
    private final boolean postgres;

    private SqlTokens(String text, Dialect dialect) {
        this.text = text;
        this.postgres = dialect == Dialect.POSTGRES;
    }

    /**
     * Returns the first few words of each statement, in upper case. For a SET statement it returns all words, and also
     * the quoted texts and the signs @ and =.
     */
    static List<List<String>> statements(String text, Dialect dialect) {
        return new SqlTokens(text, dialect).split();
    }

    /**
     * Reports whether the texts are certainly one statement, however the server reads quotes: a semicolon is allowed
     * only at the end.
     */
    static boolean isSingle(List<String> texts) {
        if (texts.size() != 1) {
            return false;
        }
        int semicolon = texts.get(0).indexOf(';');
        return semicolon < 0 || texts.get(0).substring(semicolon + 1).isBlank();
    }

    /** Returns the first statement, with a space in place of each comment and quoted text. */
    static String firstMySqlStatement(String text) {
        SqlTokens tokens = new SqlTokens(text, Dialect.MYSQL);
        StringBuilder code = new StringBuilder();
        int at = 0;
        while (at < text.length() && text.charAt(at) != ';') {
            int end = tokens.skipMySql(at);
            // If nothing was skipped, this is an ordinary character.
            code.append(end == at ? text.charAt(at) : ' ');
            at = Math.max(end, at + 1);
        }
        return code.toString();
    }

    /** Puts a space in the place of each comment. */
    static String withoutComments(String text, Dialect dialect) {
        boolean mayHaveOne = text.contains("/*") || text.contains("--") || text.contains("#");
        return mayHaveOne ? String.join("", new SqlTokens(text, dialect).tokens()) : text;
    }

    /**
     * Returns the text in upper case, without comments, and with a space after each word or sign, except around a dot.
     * A string becomes {@code '}, and a quoted name becomes {@code "NAME}. See testdata/sql/README.md.
     */
    static String normalize(String text, Dialect dialect) {
        StringBuilder code = new StringBuilder();
        for (String token : new SqlTokens(text, dialect).tokens()) {
            if (token.startsWith("\"") || token.startsWith("`")) {
                code.append('"').append(NOT_IN_NAME.matcher(token).replaceAll("")).append(' ');
            } else if (token.endsWith("'") || token.startsWith("$")) {
                code.append("' ");
            } else if (!token.isBlank()) {
                code.append(token).append(' ');
            }
        }
        return code.toString().replace(" . ", ".").toUpperCase(Locale.ROOT);
    }

    /** Splits the text into words, numbers, quoted texts and single other characters. Each comment becomes a space. */
    private List<String> tokens() {
        List<String> tokens = new ArrayList<>();
        int at = 0;
        while (at < text.length()) {
            char first = text.charAt(at);
            int end = postgres ? skipPostgres(at) : skipMySql(at);
            // Something was skipped if end > at. It is a comment if it starts like one, and otherwise a quoted text.
            boolean comment = end > at && "-/#".indexOf(first) >= 0;
            if (end == at && isLetter(first)) {
                end = span(at, c -> isLetter(c) || isDigit(c) || c == '$');
            } else if (end == at) {
                // A number, or else a single character.
                end = Math.max(at + 1, span(at, SqlTokens::isDigit));
            }
            tokens.add(comment ? " " : text.substring(at, end));
            at = end;
        }
        return tokens;
    }

    /**
     * Implements {@link #statements}. In the loop, {@code end == at} means that no comment or quoted text starts at
     * {@code at}.
     */
    private List<List<String>> split() {
        List<List<String>> statements = new ArrayList<>();
        List<String> words = new ArrayList<>();
        int at = 0;
        while (at < text.length()) {
            int end = postgres ? skipPostgres(at) : skipMySql(at);
            boolean inSet = !words.isEmpty() && words.get(0).equals("SET");
            if (end == at && isLetter(text.charAt(at))) {
                end = span(at, c -> isLetter(c) || isDigit(c) || c == '$');
                if (words.size() < WORDS_KEPT || inSet) {
                    words.add(text.substring(at, end).toUpperCase(Locale.ROOT));
                }
            } else if (inSet && "'\"`@=".indexOf(text.charAt(at)) >= 0) {
                end = Math.max(end, at + 1);
                words.add(text.substring(at, end).toUpperCase(Locale.ROOT));
            } else if (text.charAt(at) == ';' && !words.isEmpty()) {
                statements.add(words);
                words = new ArrayList<>();
            }
            at = Math.max(end, at + 1);
        }
        if (!words.isEmpty()) {
            statements.add(words);
        }
        return statements;
    }

    /**
     * Returns the end of the comment or quoted text at {@code start}, or {@code start} if there is none. It assumes
     * that standard_conforming_strings is on.
     */
    private int skipPostgres(int start) {
        return switch (text.charAt(start)) {
            // false: a backslash is an ordinary character here. It escapes only in E'...'.
            case '\'', '"' -> quoted(start, false);
            case 'E', 'e' -> text.startsWith("'", start + 1) ? escapeString(start) : start;
            case '-' -> text.startsWith("--", start) ? lineComment(start) : start;
            case '/' -> text.startsWith("/*", start) ? nestedComment(start) : start;
            case '$' -> dollarQuoted(start);
            default -> start;
        };
    }

    /** Like {@link #skipPostgres}, for MariaDB and MySQL. */
    private int skipMySql(int start) {
        return switch (text.charAt(start)) {
            // A backslash escapes in strings (true), but not in quoted names (false).
            case '\'', '"' -> quoted(start, true);
            case '`' -> quoted(start, false);
            case '#' -> through(start, "\n");
            case '-' -> isMySqlDashComment(start) ? through(start, "\n") : start;
            case '/' -> mySqlComment(start);
            default -> start;
        };
    }

    /** In MySQL, two dashes start a comment only before white space, a control character or the end of the text. */
    private boolean isMySqlDashComment(int start) {
        return text.startsWith("--", start) && (start + 2 == text.length() || text.charAt(start + 2) <= ' ');
    }

    private int mySqlComment(int start) {
        if (text.startsWith("/*!", start) || text.startsWith("/*M!", start)) {
            // The server executes the content of these comments, so skip only the opening mark.
            return through(start, "!");
        }
        // Skip an ordinary comment, but only if it is closed.
        return text.startsWith("/*", start) && text.indexOf("*/", start + 2) >= 0 ? through(start + 2, "*/") : start;
    }

    /**
     * Returns the end of the quoted text at {@code start}. A doubled quote doesn't end it. If {@code backslashEscapes}
     * is true, neither does a quote after a backslash.
     */
    private int quoted(int start, boolean backslashEscapes) {
        char quote = text.charAt(start);
        int at = start + 1;
        while (at < text.length()) {
            char c = text.charAt(at);
            boolean doubled = c == quote && at + 1 < text.length() && text.charAt(at + 1) == quote;
            if (doubled || c == '\\' && backslashEscapes) {
                at += 2;
            } else if (c == quote) {
                return at + 1;
            } else {
                at++;
            }
        }
        return text.length();
    }

    /**
     * Returns the end of E'...' with the parts that continue it. PostgreSQL joins two strings if only white space
     * and -- comments are between them, with at least one line break (quotecontinue in its scan.l).
     * A backslash then escapes a quote in the later part too, although that part has no E.
     */
    private int escapeString(int start) {
        int end = quoted(start + 1, true);
        while (true) {
            int next = spaceAndLineComments(end);
            String gap = text.substring(end, next);
            // The string ends here if no further part follows, or if no line break comes before that part.
            if (!text.startsWith("'", next) || !gap.contains("\n") && !gap.contains("\r")) {
                return end;
            }
            end = quoted(next, true);
        }
    }

    /** Returns the end of the white space and -- comments that start here, or else start. */
    private int spaceAndLineComments(int start) {
        int at = span(start, SqlTokens::isPostgresSpace);
        while (text.startsWith("--", at)) {
            at = span(lineComment(at), SqlTokens::isPostgresSpace);
        }
        return at;
    }

    /** Returns the end of PostgreSQL's -- comment, before the line break. */
    private int lineComment(int start) {
        return span(start, c -> c != '\n' && c != '\r');
    }

    private int nestedComment(int start) {
        int depth = 0;
        int at = start;
        do {
            if (text.startsWith("/*", at)) {
                depth++;
                at += 2;
            } else if (text.startsWith("*/", at)) {
                depth--;
                at += 2;
            } else {
                at++;
            }
        } while (depth > 0 && at < text.length());
        return at;
    }

    /** Returns the end of $tag$...$tag$, or start for a parameter such as $1. */
    private int dollarQuoted(int start) {
        int tagEnd = span(start + 1, c -> isLetter(c) || isDigit(c));
        if (!text.startsWith("$", tagEnd) || isDigit(text.charAt(start + 1))) {
            return start;
        }
        return through(tagEnd + 1, text.substring(start, tagEnd + 1));
    }

    /** Returns the position after the next occurrence of the delimiter, or the end of the text if there is none. */
    private int through(int from, String delimiter) {
        int found = text.indexOf(delimiter, from);
        return found < 0 ? text.length() : found + delimiter.length();
    }

    /** Returns the position of the first character from {@code from} on that doesn't match, or the end of the text. */
    private int span(int from, IntPredicate matches) {
        int at = from;
        while (at < text.length() && matches.test(text.charAt(at))) {
            at++;
        }
        return at;
    }

    private static boolean isPostgresSpace(int c) {
        return " \t\n\r\f\013".indexOf(c) >= 0; // the last is the vertical tab
    }

    private static boolean isLetter(int c) {
        return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '_' || c >= 0x80;
    }

    private static boolean isDigit(int c) {
        return '0' <= c && c <= '9';
    }
}

package fencepost.jdbc;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.IntPredicate;
import java.util.regex.Pattern;

/** Splits a text of SQL into statements and words. It skips comments and whatever is quoted. */
final class SqlTokens {
    private static final int WORDS_KEPT = 5;
    private static final Pattern NOT_IN_NAME = Pattern.compile("\\W");

    private final String text;
    private final boolean postgres;

    private SqlTokens(String text, Dialect dialect) {
        this.text = text;
        this.postgres = dialect == Dialect.POSTGRES;
    }

    /** Returns the first words of each statement, in upper case. A SET has all, and also its quoted texts and the signs @ and =. */
    static List<List<String>> statements(String text, Dialect dialect) {
        return new SqlTokens(text, dialect).split();
    }

    /** Tells whether this is one statement, however the server reads its quotes. */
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

    /** Returns the form of a text that testdata/sql/README.md describes. */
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

    /** Returns each word, quoted text and other character. A comment comes as a space. */
    private List<String> tokens() {
        List<String> tokens = new ArrayList<>();
        int at = 0;
        while (at < text.length()) {
            char first = text.charAt(at);
            int end = postgres ? skipPostgres(at) : skipMySql(at);
            boolean comment = end > at && "-/#".indexOf(first) >= 0;
            if (end == at && isLetter(first)) {
                end = span(at, c -> isLetter(c) || isDigit(c) || c == '$');
            } else if (end == at) {
                end = Math.max(at + 1, span(at, SqlTokens::isDigit));
            }
            tokens.add(comment ? " " : text.substring(at, end));
            at = end;
        }
        return tokens;
    }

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

    /** Returns the end of the comment or quoted text that starts here, or else start. It assumes standard_conforming_strings. */
    private int skipPostgres(int start) {
        return switch (text.charAt(start)) {
            case '\'', '"' -> quoted(start, false);
            case 'E', 'e' -> text.startsWith("'", start + 1) ? escapeString(start) : start;
            case '-' -> text.startsWith("--", start) ? lineComment(start) : start;
            case '/' -> text.startsWith("/*", start) ? nestedComment(start) : start;
            case '$' -> dollarQuoted(start);
            default -> start;
        };
    }

    private int skipMySql(int start) {
        return switch (text.charAt(start)) {
            case '\'', '"' -> quoted(start, true);
            case '`' -> quoted(start, false);
            case '#' -> through(start, "\n");
            case '-' -> isMySqlDashComment(start) ? through(start, "\n") : start;
            case '/' -> mySqlComment(start);
            default -> start;
        };
    }

    private boolean isMySqlDashComment(int start) {
        return text.startsWith("--", start) && (start + 2 == text.length() || text.charAt(start + 2) <= ' ');
    }

    private int mySqlComment(int start) {
        if (text.startsWith("/*!", start) || text.startsWith("/*M!", start)) {
            return through(start, "!"); // the server runs what is in these
        }
        return text.startsWith("/*", start) && text.indexOf("*/", start + 2) >= 0 ? through(start + 2, "*/") : start;
    }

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

    /** Returns the end of the next delimiter, or of the text. */
    private int through(int from, String delimiter) {
        int found = text.indexOf(delimiter, from);
        return found < 0 ? text.length() : found + delimiter.length();
    }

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

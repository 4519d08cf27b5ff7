package fencepost.client.internal.json;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Parses JSON into maps, lists, strings, longs, doubles, booleans and null. Bad input throws IllegalArgumentException. */
final class JsonParser {
    private static final int MAX_DEPTH = 64;
    private static final int MAX_NUMBER_LENGTH = 64;

    private final String text;
    private int position;

    private JsonParser(String text) {
        this.text = text;
    }

    static Object parse(String text) {
        JsonParser parser = new JsonParser(text);
        Object value = parser.value(0);
        parser.skipSpace();
        if (parser.position < text.length()) {
            throw parser.malformed();
        }
        return value;
    }

    private Object value(int depth) {
        skipSpace();
        if (depth > MAX_DEPTH || position == text.length()) {
            throw malformed();
        }
        return switch (text.charAt(position)) {
            case '{' -> object(depth);
            case '[' -> array(depth);
            case '"' -> string();
            case 't' -> literal("true", Boolean.TRUE);
            case 'f' -> literal("false", Boolean.FALSE);
            case 'n' -> literal("null", null);
            default -> number();
        };
    }

    private Map<String, Object> object(int depth) {
        expect('{');
        Map<String, Object> fields = new LinkedHashMap<>();
        if (accept('}')) {
            return fields;
        }
        do {
            String name = string();
            expect(':');
            fields.put(name, value(depth + 1));
        } while (accept(','));
        expect('}');
        return fields;
    }

    private List<Object> array(int depth) {
        expect('[');
        List<Object> items = new ArrayList<>();
        if (accept(']')) {
            return items;
        }
        do {
            items.add(value(depth + 1));
        } while (accept(','));
        expect(']');
        return items;
    }

    private String string() {
        expect('"');
        StringBuilder out = new StringBuilder();
        for (char c = next(); c != '"'; c = next()) {
            if (c < ' ') {
                throw malformed();
            }
            out.append(c == '\\' ? escaped() : c);
        }
        return out.toString();
    }

    /** Decodes the escape sequence that follows a backslash. */
    private char escaped() {
        char c = next();
        if (c == 'u') {
            int code = 0;
            for (int i = 0; i < 4; i++) {
                code = code * 16 + HexFormat.fromHexDigit(next());
            }
            return (char) code;
        }
        // The two strings match by position: the first has the letters of the escapes, and the second what they stand
        // for.
        int index = "\"\\/bfnrt".indexOf(c);
        if (index < 0) {
            throw malformed();
        }
        return "\"\\/\b\f\n\r\t".charAt(index);
    }

    private Object literal(String word, Object value) {
        if (!text.startsWith(word, position)) {
            throw malformed();
        }
        position += word.length();
        return value;
    }

    /**
     * Parses a number. An integer becomes an exact Long if it fits. Any other number becomes a Double, so that a huge
     * number in a field that the client doesn't know does not fail the whole document.
     */
    private Object number() {
        int start = position;
        while (position < text.length() && "0123456789+-.eE".indexOf(text.charAt(position)) >= 0) {
            position++;
        }
        if (position - start > MAX_NUMBER_LENGTH) {
            throw malformed();
        }
        try {
            return Long.parseLong(text, start, position, 10);
        } catch (NumberFormatException notWhole) {
            return Double.valueOf(text.substring(start, position));
        }
    }

    private char next() {
        if (position == text.length()) {
            throw malformed();
        }
        return text.charAt(position++);
    }

    /** Skips white space, and consumes c if it comes next. Returns whether it did. */
    private boolean accept(char c) {
        skipSpace();
        if (position == text.length() || text.charAt(position) != c) {
            return false;
        }
        position++;
        return true;
    }

    private void expect(char c) {
        if (!accept(c)) {
            throw malformed();
        }
    }

    private void skipSpace() {
        while (position < text.length() && " \t\r\n".indexOf(text.charAt(position)) >= 0) {
            position++;
        }
    }

    private IllegalArgumentException malformed() {
        return new IllegalArgumentException("malformed JSON at character " + position);
    }
}

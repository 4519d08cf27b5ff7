package fencepost.client.internal.http;

import fencepost.client.RefusedException;
import fencepost.client.internal.json.Json;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;

/**
 * Encodes lease names, keys and text for requests, without ever normalizing them (rule C12 in
 * docs/reference/clients.md).
 */
public final class Names {
    private Names() { }

    /** Encodes text as UTF-8. It throws for an unpaired surrogate, which String.getBytes would silently replace. */
    public static byte[] utf8(String text) {
        for (int i = 0; i < text.length(); i += Character.charCount(text.codePointAt(i))) {
            // codePointAt combines a valid pair into one code point, so only an unpaired half has the type SURROGATE.
            if (Character.getType(text.codePointAt(i)) == Character.SURROGATE) {
                throw new IllegalArgumentException("the text has half of a surrogate pair, which UTF-8 can't encode");
            }
        }
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /**
     * Percent-encodes a lease name or a key for a URL's path. Like a node, it refuses a name with an empty, "." or ".."
     * segment, because a proxy could normalize that into a different name.
     */
    public static String path(String name) {
        for (String segment : name.split("/", -1)) {
            if (segment.isEmpty() || segment.equals(".") || segment.equals("..")) {
                String message = "invalid_request: the name " + Json.write(name) + " has an empty, \".\" or \"..\" segment";
                throw new RefusedException(message, 400, "invalid_request");
            }
        }
        return escape(name);
    }

    /** Percent-encodes everything except ASCII letters, digits, slashes, and the unreserved characters "-._~". */
    public static String escape(String text) {
        StringBuilder out = new StringBuilder();
        for (byte b : utf8(text)) {
            // Java's bytes are signed, so the bytes of a non-ASCII character are negative.
            if (b > 0 && (Character.isLetterOrDigit(b) || "-._~/".indexOf(b) >= 0)) {
                out.append((char) b);
            } else {
                out.append('%').append(HexFormat.of().withUpperCase().toHexDigits(b));
            }
        }
        return out.toString();
    }
}

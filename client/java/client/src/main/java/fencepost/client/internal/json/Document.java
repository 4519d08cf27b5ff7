package fencepost.client.internal.json;

import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A parsed JSON object with lenient getters: a field that is missing, or has another type, reads as 0, false or empty. */
public record Document(Map<?, ?> fields) {
    public static final Document EMPTY = new Document(Map.of());

    /** Parses a JSON object. It returns EMPTY for invalid JSON, and for any other JSON value. */
    public static Document parse(String text) {
        try {
            return of(JsonParser.parse(text));
        } catch (IllegalArgumentException malformed) {
            return EMPTY;
        }
    }

    public static Document parse(byte[] utf8) {
        return parse(new String(utf8, StandardCharsets.UTF_8));
    }

    private static Document of(Object value) {
        return value instanceof Map<?, ?> map ? new Document(map) : EMPTY;
    }

    /** Returns whether the field is present and not null. */
    public boolean has(String name) {
        return fields.get(name) != null;
    }

    /**
     * Guesses whether this object is an answer from fencepost, and not some other JSON from a proxy (rule C2 in
     * docs/reference/clients.md). Either of two signs is enough. The first is a field whose name is distinctive of our
     * API. The second is that all the object's fields are among {@code names}, the fields that the caller expects. It
     * need not have all of those, because a test's fake node may leave some out.
     */
    public boolean isOurs(String... names) {
        boolean uncommon = has("watermark") || has("value_base64") || has("expires_in_ms");
        return uncommon || List.of(names).containsAll(fields.keySet());
    }

    public boolean hasText(String name) {
        return fields.get(name) instanceof String;
    }

    public String text(String name) {
        return fields.get(name) instanceof String text ? text : "";
    }

    public long number(String name) {
        return fields.get(name) instanceof Long number ? number : 0;
    }

    public boolean flag(String name) {
        return Boolean.TRUE.equals(fields.get(name));
    }

    public Document object(String name) {
        return of(fields.get(name));
    }

    public List<?> list(String name) {
        return fields.get(name) instanceof List<?> items ? items : List.of();
    }

    public List<Document> objects(String name) {
        return list(name).stream().map(Document::of).toList();
    }

    public List<String> texts(String name) {
        return list(name).stream().map(String::valueOf).toList();
    }

    public Map<String, String> textMap(String name) {
        Map<String, String> map = new LinkedHashMap<>();
        object(name).fields.forEach((key, value) -> map.put((String) key, String.valueOf(value)));
        return Collections.unmodifiableMap(map);
    }
}

package fencepost.client.internal.http;

import fencepost.client.internal.json.Json;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;

/**
 * An immutable HTTP request. The methods that set something return a modified copy.
 *
 * @param path the percent-encoded path, including the query
 * @param headers the header lines, each ending with CRLF
 * @param purpose what the request is for, such as a renewal or a wait. It is not sent; it decides which limits apply to
 *     the request inside the client
 */
public record Request(String method, String path, String headers, byte[] body, Purpose purpose) {
    public static Request of(String method, String path) {
        return new Request(method, path, "", new byte[0], Purpose.CALL);
    }

    /** Returns a POST request whose body is the map, encoded as JSON. */
    public static Request post(String path, Map<String, Object> document) {
        return of("POST", path).header("Content-Type", "application/json").body(Names.utf8(Json.write(document)));
    }

    public Request header(String name, String value) {
        for (int i = 0; i < value.length(); i++) {
            if (value.charAt(i) < ' ') {
                throw new IllegalArgumentException("the header " + name + " must not have control characters");
            }
        }
        return new Request(method, path, headers + name + ": " + value + "\r\n", body, purpose);
    }

    /** Adds the auth token as a bearer token, unless it is empty. */
    public Request bearer(String token) {
        return token.isEmpty() ? this : header("Authorization", "Bearer " + token);
    }

    public Request body(byte[] content) {
        return new Request(method, path, headers, content, purpose);
    }

    public Request purpose(Purpose newPurpose) {
        return new Request(method, path, headers, body, newPurpose);
    }

    /** Returns the bytes to send to this endpoint, in HTTP/1.1. */
    byte[] encode(BaseUrl url) {
        String length = method.equals("GET") ? "" : "Content-Length: " + body.length + "\r\n";
        String head = method + " " + url.path() + path + " HTTP/1.1\r\nHost: " + url.authority() + "\r\n" + headers + length + "\r\n";
        byte[] headBytes = head.getBytes(StandardCharsets.UTF_8);
        byte[] all = Arrays.copyOf(headBytes, headBytes.length + body.length);
        System.arraycopy(body, 0, all, headBytes.length, body.length);
        return all;
    }

    /** Leaves out the headers, because they contain the auth token. */
    @Override
    public String toString() {
        return method + " " + path;
    }
}

package fencepost.client.internal.http;

import java.util.Map;

/**
 * An HTTP response.
 *
 * @param headers the header values, by the headers' names in lower case
 */
public record Answer(int status, Map<String, String> headers, byte[] body) {
    /** Returns the value of the header with this lower-case name, or the empty string if there is none. */
    public String header(String name) {
        return headers.getOrDefault(name, "");
    }
}

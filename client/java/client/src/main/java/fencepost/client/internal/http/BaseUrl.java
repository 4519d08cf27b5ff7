package fencepost.client.internal.http;

import fencepost.client.internal.json.Json;
import java.util.Locale;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The URL of an endpoint. The client does not use java.net.URI, because that finds no host in a name with an
 * underscore, such as Docker Compose creates.
 *
 * @param secure whether the scheme is https
 * @param host a host name or an IP address, without the brackets of IPv6
 * @param path the prefix that a proxy needs before /v1, or the empty string
 */
public record BaseUrl(boolean secure, String host, int port, String path) {
    /**
     * Matches scheme://host[:port][/path]. Its groups are: 1 the scheme, 2 an IPv6 address in brackets, 3 any other
     * host, 4 the port, and 5 the path, which may have any visible ASCII character except a colon.
     */
    private static final Pattern FORM =
            Pattern.compile("(https?)://(?:\\[([0-9a-f:.]+)]|([\\w.-]+))(?::(\\d{1,5}))?(/[!-~&&[^:]]*)?", Pattern.CASE_INSENSITIVE);
    private static final Pattern IPV4 = Pattern.compile("\\d+\\.\\d+\\.\\d+\\.\\d+");
    /** Matches localhost, ::1, and a dotted quad in 127.0.0.0/8 without leading zeros. Hosts are in lower case. */
    private static final Pattern LOOPBACK = Pattern.compile("localhost|::1|127(\\.(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)){3}");

    /**
     * Parses a URL, which must have a scheme. Errors don't quote a URL with a user, query or fragment, which may be
     * secret.
     */
    public static BaseUrl parse(String text) {
        if (text.contains("@")) {
            throw new IllegalArgumentException("an endpoint must not have a user or password; use a bearer token");
        }
        if (text.contains("?") || text.contains("#")) {
            throw new IllegalArgumentException("an endpoint must not have a query or fragment");
        }
        // In the error, Json.write puts the text in quotes, and escapes control characters.
        Matcher parts = FORM.matcher(text);
        if (!parts.matches()) {
            throw new IllegalArgumentException(
                    "the endpoint " + Json.write(text) + " is not one URL like http://host:port; separate several by commas");
        }
        boolean secure = "https".equalsIgnoreCase(parts.group(1));
        String host = Objects.requireNonNullElse(parts.group(2), parts.group(3)).toLowerCase(Locale.ROOT);
        int port = parts.group(4) == null ? defaultPort(secure) : Integer.parseInt(parts.group(4));
        if (port < 1 || port > 65_535) {
            throw new IllegalArgumentException("the port of the endpoint " + text + " is not from 1 to 65535");
        }
        String path = Objects.requireNonNullElse(parts.group(5), "").replaceAll("/+$", "");
        if (path.equals("/v1")) {
            throw new IllegalArgumentException("the endpoint " + text + " must not end in /v1, which the client adds");
        }
        return new BaseUrl(secure, host, port, path);
    }

    private static int defaultPort(boolean secure) {
        return secure ? 443 : 80;
    }

    /** Returns whether the host is an IP address, and not a name. Only an IPv6 address has a colon. */
    public boolean hostIsAddress() {
        return host.contains(":") || IPV4.matcher(host).matches();
    }

    /** Returns whether the host is this machine, judging only by its text. Other spellings, such as 127.1, don't count. */
    public boolean hostIsLoopback() {
        return LOOPBACK.matcher(host).matches();
    }

    /** Returns the value of the Host header. */
    public String authority() {
        String name = host.contains(":") ? "[" + host + "]" : host;
        return port == defaultPort(secure) ? name : name + ":" + port;
    }

    /** Returns the name that the node's certificate must have: the host without a trailing dot, which TLS forbids. */
    String tlsName() {
        return host.endsWith(".") ? host.substring(0, host.length() - 1) : host;
    }

    @Override
    public String toString() {
        return (secure ? "https://" : "http://") + authority() + path;
    }
}

package fencepost.client.internal.http;

/** A request got no complete HTTP response. The exception says why, and whether the node may have read the request. */
public final class NetworkException extends Exception {
    private static final long serialVersionUID = 1L;

    private final Kind kind;
    private final boolean sent;

    public enum Kind {
        /** Nothing listens at the address, or no route leads there. */
        UNREACHABLE,
        /** The connection, the handshake or the response has failed. */
        BROKEN,
        /** The node did not answer in time. */
        SILENT,
        /** The cause is in this process, such as an interrupt or a lack of file descriptors. The node may be healthy. */
        LOCAL
    }

    public NetworkException(String message, Kind kind, boolean sent, Throwable cause) {
        // false, false: the exception records neither suppressed exceptions nor a stack trace.
        super(message, cause, false, false);
        this.kind = kind;
        this.sent = sent;
    }

    public Kind kind() {
        return kind;
    }

    /** Returns whether the node may have read the request. */
    public boolean sent() {
        return sent;
    }

    public boolean silent() {
        return kind == Kind.SILENT;
    }

    public boolean local() {
        return kind == Kind.LOCAL;
    }
}

package fencepost.client;

import java.util.Optional;

/** The request was refused, and nothing changed. */
public class RefusedException extends FencepostException {
    private static final long serialVersionUID = 1L;

    private final int status;
    private final String code;

    /** Creates a refusal. The code is null if a proxy, and not a node, has refused the request. */
    public RefusedException(String message, int status, String code) {
        super(message);
        this.status = status;
        this.code = code;
    }

    /** Returns the HTTP status. */
    public int status() {
        return status;
    }

    /** Returns the error code, such as {@code version_mismatch}. The result is empty if a proxy has refused. */
    public Optional<String> code() {
        return Optional.ofNullable(code);
    }
}

package fencepost.client;

/** The base of this package's exceptions. A bad argument is an {@link IllegalArgumentException} instead. */
public class FencepostException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    /** Creates an exception without a cause. */
    public FencepostException(String message) {
        super(message);
    }

    /** Creates an exception with a cause, which may be null. */
    public FencepostException(String message, Throwable cause) {
        super(message, cause);
    }
}

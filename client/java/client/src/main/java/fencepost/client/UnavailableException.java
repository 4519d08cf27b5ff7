package fencepost.client;

/** No node could serve the request, and nothing changed. */
public class UnavailableException extends FencepostException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception. The cause may be null. */
    public UnavailableException(String message, Throwable cause) {
        super(message, cause);
    }
}

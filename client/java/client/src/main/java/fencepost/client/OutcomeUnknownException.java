package fencepost.client;

/** The change may have been applied, or may still be applied later. Read the current state before you repeat it. */
public class OutcomeUnknownException extends FencepostException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception. The cause may be null. */
    public OutcomeUnknownException(String message, Throwable cause) {
        super(message, cause);
    }
}

package fencepost.client;

/**
 * The calling thread was interrupted during a call. The thread's interrupt flag stays set.
 *
 * <p>If the interrupted call was a write that may have been applied, it throws an {@link OutcomeUnknownException}
 * instead.
 */
public class CallInterruptedException extends FencepostException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception. The cause may be null. */
    public CallInterruptedException(String message, Throwable cause) {
        super(message, cause);
    }
}

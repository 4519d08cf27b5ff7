package fencepost.client;

/** A job that runs once has succeeded, but the client may have failed to record that. So the job may run again. */
public class NotRecordedException extends FencepostException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception. The cause may be null. */
    public NotRecordedException(String message, Throwable cause) {
        super(message, cause);
    }
}

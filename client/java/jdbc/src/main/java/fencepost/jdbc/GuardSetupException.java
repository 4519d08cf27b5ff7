package fencepost.jdbc;

import fencepost.client.FencepostException;

/**
 * An error that only a change of the setup can fix: the guard is not installed, the resource belongs to another lease,
 * or the job changes a protected table that is not among its fence's resources. The lease is still held.
 * {@link Refusal#of} tells the last two apart.
 */
public final class GuardSetupException extends FencepostException {
    private static final long serialVersionUID = 1L;

    GuardSetupException(String message, Throwable cause) {
        super(message, cause);
    }
}

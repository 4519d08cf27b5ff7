package fencepost.client;

import fencepost.client.internal.runtime.Log;

/** The lease has ended, so somebody else may hold it now. */
public class LeaseLostException extends FencepostException {
    private static final long serialVersionUID = 1L;

    private final String leaseName;
    private final long token;
    private final String reason;

    /** Creates the exception for a lease. The cause may be null. */
    public LeaseLostException(String leaseName, long token, String reason, Throwable cause) {
        super("lease " + leaseName + " (token " + token + ") is lost: " + explain(reason, cause), cause);
        this.leaseName = leaseName;
        this.token = token;
        this.reason = reason;
    }

    private static String explain(String reason, Throwable cause) {
        String why = switch (reason) {
            case "deadline" -> "it could not be renewed in time";
            case "stale" -> "the storage has refused its token as stale";
            case "closed" -> "its client was closed";
            default -> reason;
        };
        return cause == null ? why : why + " (" + Log.describe(cause) + ")";
    }

    /** Returns the name of the lease. */
    public String leaseName() {
        return leaseName;
    }

    /** Returns the fencing token under which the lease was held. */
    public long token() {
        return token;
    }

    /**
     * Returns why the lease ended: {@code deadline} if it could not be renewed in time, {@code stale} after
     * {@link Lease#reportStale}, {@code closed} after {@link Fencepost#close}, or else the cluster's reason, such as
     * {@code released}.
     */
    public String reason() {
        return reason;
    }
}

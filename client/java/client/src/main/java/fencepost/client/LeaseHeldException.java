package fencepost.client;

/** The lease was not granted, because others hold it and any wait has timed out. The code is {@code lease_held}. */
public class LeaseHeldException extends RefusedException {
    private static final long serialVersionUID = 1L;

    private final String leaseName;

    /** Creates the refusal for a lease. */
    public LeaseHeldException(String message, String leaseName) {
        super(message, 409, "lease_held");
        this.leaseName = leaseName;
    }

    /** Returns the name of the lease. */
    public String leaseName() {
        return leaseName;
    }
}

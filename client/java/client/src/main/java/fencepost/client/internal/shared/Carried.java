package fencepost.client.internal.shared;

import fencepost.client.internal.lease.Scope;

/**
 * A thread-local value that {@code Lease.wrap} carries from the wrapping thread to the wrapped task, together with the
 * lease. The JDBC module can <em>fence</em> a thread's SQL transactions: it has the database check the lease's token in
 * each of them. It stores its state for that here, so that a wrapped task is fenced in the same way. The client never
 * looks inside the value.
 */
public final class Carried {
    private static final ThreadLocal<Object> VALUE = new ThreadLocal<>();

    private Carried() { }

    public static Object get() {
        return VALUE.get();
    }

    /**
     * Sets this thread's value, or clears it if the value is null. Setting one also marks the leases that this thread
     * holds as fenced, so that {@code Lease.wrap} can refuse a call from a thread that lacks the value.
     */
    public static void set(Object value) {
        VALUE.set(value);
        if (value != null) {
            Scope.markFenced();
        }
    }
}

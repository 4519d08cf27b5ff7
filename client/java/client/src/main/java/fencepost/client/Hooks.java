package fencepost.client;

import java.time.Duration;

/**
 * Callbacks that report what happens to leases, for logs and metrics. For each granted lease, the client calls
 * {@link #acquired}, and later exactly one of {@link #lost} and {@link #released}.
 *
 * <p>The hooks of one lease are called in order, on client threads that don't renew leases. So a hook that blocks
 * delays the later hooks of its lease, but never causes the loss of a lease. An exception from a hook is logged.
 */
public interface Hooks {
    /** Called when others hold the lease, so that the acquire has to wait in the queue. */
    default void waiting(String name) { }

    /** Called when the lease was granted. {@code waited} is how long the acquire took. */
    default void acquired(Lease lease, Duration waited) { }

    /**
     * Called when a renewal has failed. The client keeps retrying until the lease ends. If slow hooks have let 16 calls
     * queue up for this lease, further failures are not reported until that queue is shorter.
     */
    default void renewalFailed(Lease lease, FencepostException cause) { }

    /** Called when the lease has ended before the program released it. */
    default void lost(Lease lease, LeaseLostException loss) { }

    /** Called when the program has released the lease, or has called {@link Lease#stopRenewing}. */
    default void released(Lease lease) { }
}

package fencepost.client.internal.lease;

import fencepost.client.Hooks;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * The settings for acquiring one lease, as the setters of {@code LeaseRequest} give them. The fields are changed only
 * on a fresh copy inside {@link #with}, so an instance is immutable once it is shared.
 */
final class Options {
    static final long UNSET = -1;

    long ttlMs = 10_000;
    /** The TTL of the acquisition, or UNSET to use ttlMs. Renewals always use ttlMs. */
    long initialTtlMs = UNSET;
    /** How long to wait in the queue. UNSET means no wait, except for a job that runs once, which has its own default. */
    long waitMs = UNSET;
    long graceMs;
    int slots = 1;
    /** How many of the lease's slots this holder takes. */
    int take = 1;
    /** The holder label, or null for the host's name and the process ID. */
    String holder;
    Map<String, String> metadata = Map.of();
    List<Hooks> hooks = List.of();
    /** Whether a loss of the lease interrupts the thread that runs the work. */
    boolean interruptOnLoss = true;

    /** Returns a copy with the change applied. */
    Options with(Consumer<Options> change) {
        Options copy = new Options();
        copy.ttlMs = ttlMs;
        copy.initialTtlMs = initialTtlMs;
        copy.waitMs = waitMs;
        copy.graceMs = graceMs;
        copy.slots = slots;
        copy.take = take;
        copy.holder = holder;
        copy.metadata = metadata;
        copy.hooks = hooks;
        copy.interruptOnLoss = interruptOnLoss;
        change.accept(copy);
        return copy;
    }
}

package fencepost.client.internal.lease;

import fencepost.client.Hooks;
import fencepost.client.LeaseRequest;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.runtime.Callbacks;
import java.util.List;
import java.util.Objects;

/** The state that all leases of one client share: the default options, the renewer, and the threads for callbacks. */
public final class Leases {
    /** How long {@link #close} waits for each kind of callback, so that a program that exits next doesn't cut them off. */
    private static final long DRAIN_MS = 1000;

    private final Cluster cluster;
    private final Options defaults;
    /** Renews all held leases in the background. */
    private final Renewer renewer;
    /** Runs the program's hooks. */
    private final Callbacks hookCalls;
    /**
     * Runs the callbacks of {@code Lease.onLost}, and logs losses. It has its own threads, so that a hook that blocks
     * can't delay the report of a loss.
     */
    private final Callbacks lossCalls;
    private final long recordPatienceMs;

    /** Creates the shared state. If the holder label is null, the host's name and the process ID are used. */
    public Leases(Cluster cluster, String holder, List<Hooks> hooks, long recordPatienceMs) {
        this.cluster = cluster;
        this.recordPatienceMs = recordPatienceMs;
        this.defaults = new Options().with(options -> {
            options.holder = holder;
            options.hooks = List.copyOf(hooks);
        });
        this.renewer = new Renewer(cluster);
        this.hookCalls = new Callbacks(cluster.log());
        this.lossCalls = new Callbacks(cluster.log());
    }

    public LeaseRequest request(String name) {
        return new LeaseCall(this, Objects.requireNonNull(name, "name"), defaults);
    }

    /** Marks all held leases as lost, and waits briefly for the callbacks that report that. */
    public void close() {
        renewer.close();
        lossCalls.drain(DRAIN_MS);
        hookCalls.drain(DRAIN_MS);
    }

    Cluster cluster() {
        return cluster;
    }

    /**
     * After a job that runs once has succeeded, the client writes that success to the job's record. This returns how
     * long it retries that write. The retries stop earlier if the lease ends.
     */
    long recordPatienceMs() {
        return recordPatienceMs;
    }

    Renewer renewer() {
        return renewer;
    }

    Callbacks hookCalls() {
        return hookCalls;
    }

    Callbacks lossCalls() {
        return lossCalls;
    }
}

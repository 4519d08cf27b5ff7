package fencepost.client.internal.lease;

import fencepost.client.Hooks;
import fencepost.client.LeaseRequest;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.runtime.Callbacks;
import java.util.List;
import java.util.Objects;

/** What all leases of a client share. */
public final class Leases {
    /** How long closing waits for hooks and callbacks, so that a program that exits next doesn't cut them off. */
    private static final long DRAIN_MS = 1000;

    private final Cluster cluster;
    private final Options defaults;
    private final Renewer renewer;
    /** They have their own threads, so that hooks which block can't keep the work from hearing of a loss. */
    private final Callbacks hookCalls;
    private final Callbacks lossCalls;
    private final long recordPatienceMs;

    /** The holder is null for the default. */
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

    public void close() {
        renewer.close();
        lossCalls.drain(DRAIN_MS);
        hookCalls.drain(DRAIN_MS);
    }

    Cluster cluster() {
        return cluster;
    }

    /** Returns how long the record of a job's success is retried, if its lease lasts that long. */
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

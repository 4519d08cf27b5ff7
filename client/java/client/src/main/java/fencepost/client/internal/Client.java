package fencepost.client.internal;

import fencepost.client.ClusterStatus;
import fencepost.client.Entry;
import fencepost.client.Fencepost;
import fencepost.client.KeyInfo;
import fencepost.client.LeaseInfo;
import fencepost.client.LeaseRequest;
import fencepost.client.MirrorRequest;
import fencepost.client.Operation;
import fencepost.client.WatchRequest;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.lease.Leases;
import fencepost.client.internal.lease.Writes;
import fencepost.client.internal.read.MirrorCall;
import fencepost.client.internal.read.Reads;
import fencepost.client.internal.read.WatchCall;
import fencepost.client.internal.runtime.Time;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/** Implements the public {@link Fencepost} interface by delegating to the internal packages. */
final class Client implements Fencepost {
    /** The nodes, and the connections to them. */
    private final Cluster cluster;
    /** Creates the requests for leases, and renews the leases that this client holds. */
    private final Leases leases;

    Client(Cluster cluster, Leases leases) {
        this.cluster = cluster;
        this.leases = leases;
    }

    @Override
    public LeaseRequest lease(String name) {
        return leases.request(name);
    }

    @Override
    public Optional<LeaseInfo> getLease(String name) {
        return Reads.getLease(cluster, name);
    }

    @Override
    public Optional<Entry> get(String key) {
        return Reads.get(cluster, key);
    }

    @Override
    public List<KeyInfo> list(String prefix) {
        return Reads.list(cluster, prefix);
    }

    @Override
    public long txn(List<Operation> operations) {
        return Writes.txn(cluster, operations);
    }

    @Override
    public WatchRequest watch(String prefix) {
        // The defaults of a watch: start from now (0), deliver all kinds of events (an empty list), and omit renewals
        // (false).
        return new WatchCall(cluster, Objects.requireNonNull(prefix, "prefix"), 0, List.of(), false);
    }

    @Override
    public MirrorRequest mirror(String prefix) {
        // null: mirror both keys and leases.
        return new MirrorCall(cluster, Objects.requireNonNull(prefix, "prefix"), null);
    }

    @Override
    public ClusterStatus status(Duration timeout) {
        // Time.millis converts the timeout, and throws unless it is from 1 ms to a day.
        return Reads.status(cluster, Time.millis("the timeout", timeout, 1, Time.DAY_MS));
    }

    @Override
    public void close() {
        cluster.close();
        leases.close();
    }
}

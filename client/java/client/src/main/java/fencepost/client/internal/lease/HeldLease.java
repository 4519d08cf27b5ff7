package fencepost.client.internal.lease;

import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.client.Operation;
import fencepost.client.Run;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.shared.Carried;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.Consumer;

/**
 * Implements the public {@link Lease} interface. The {@link Grant} has the lease's fixed data, the {@link Keeper}
 * tracks whether it is still held, {@link Writes} sends its writes, and {@link Scope} tracks the threads that run under
 * it.
 */
final class HeldLease implements Lease {
    /** The state that all leases of one client share. It also identifies that client. */
    private final Leases leases;
    private final Grant grant;
    private final Keeper keeper;
    /**
     * The runs of once-only jobs that are in progress under this lease, innermost first, each with the key that stores
     * its job's record. There can be several, because one job may start another that has a different name.
     */
    private final Deque<Map.Entry<String, Run>> onceRuns = new ConcurrentLinkedDeque<>();
    /**
     * Whether work under this lease has ever fenced its SQL transactions, which means that the JDBC module has the
     * database check the lease's token in them. That module keeps its state for a thread in {@link Carried}.
     */
    private volatile boolean fenced;

    HeldLease(Leases leases, Grant grant, HookQueue hooks) {
        this.leases = leases;
        this.grant = grant;
        this.keeper = new Keeper(leases, this, grant, hooks);
    }

    Keeper keeper() {
        return keeper;
    }

    Cluster cluster() {
        return leases.cluster();
    }

    /**
     * Returns whether a nested request can share this lease instead of acquiring it again. The request must come from
     * the same client, have the same name and number of slots, and take no more slots than this holder has taken.
     *
     * <p>A lease that the program has released or stopped renewing is not shared. A lost lease is shared, so that the
     * nested work fails with that loss.
     */
    boolean covers(Leases client, String name, Options options) {
        boolean givenUp = !keeper.held() && !keeper.isLost();
        return !givenUp && leases == client && name().equals(name) && slots() == options.slots
                && Math.max(1, grant.document().number("take")) >= options.take;
    }

    void markFenced() {
        fenced = true;
    }

    /** Returns this thread's SQL fencing state, to be passed on to a wrapped task, or null if there is none. */
    private Object carried() {
        Object carried = Carried.get();
        // Refuse if this thread has no fencing state, although the lease's work is fenced, and the thread does not run
        // under the lease. The task would look like a part of the fenced job, but its transactions would not be fenced.
        if (carried == null && fenced && !Scope.all().contains(this)) {
            throw new IllegalStateException(
                    "a task that this thread wraps would miss the fence of lease " + name() + ": call wrap on the job's own thread");
        }
        return carried;
    }

    /** Returns whether the once-only job whose record is in this key is running under this lease. */
    boolean isRunningOnce(String key) {
        return onceRuns.stream().anyMatch(run -> run.getKey().equals(key));
    }

    void beginOnceRun(String key, Run run) {
        onceRuns.push(Map.entry(key, run));
    }

    void endOnceRun(String key) {
        onceRuns.removeIf(run -> run.getKey().equals(key));
    }

    @Override
    public String name() {
        return grant.name();
    }

    @Override
    public String holder() {
        return grant.document().text("holder");
    }

    @Override
    public long token() {
        return grant.token();
    }

    @Override
    public long previousToken() {
        return grant.document().number("previous_token");
    }

    @Override
    public long oldestToken() {
        return grant.document().number("oldest_token");
    }

    @Override
    public int slots() {
        return (int) Math.max(1, grant.document().number("slots"));
    }

    @Override
    public Optional<Run> onceRun() {
        return Optional.ofNullable(onceRuns.peek()).map(Map.Entry::getValue);
    }

    @Override
    public void check() {
        if (!keeper.held()) {
            // ended() returns a LeaseLostException that says why the lease has ended.
            throw keeper.ended();
        }
    }

    @Override
    public boolean isHeld() {
        return keeper.held();
    }

    @Override
    public void onLost(Consumer<LeaseLostException> callback) {
        keeper.onLost(Objects.requireNonNull(callback, "callback"));
    }

    @Override
    public LeaseLostException reportStale(Throwable cause) {
        // true: the cluster may still count this client as the holder, so close() will send a release.
        keeper.lose("stale", cause, true);
        return new LeaseLostException(name(), token(), "stale", cause);
    }

    @Override
    public long put(String key, byte[] value) {
        return Writes.put(this, Operation.put(key, value));
    }

    @Override
    public long put(String key, byte[] value, long ifVersion) {
        return Writes.put(this, Operation.put(key, value).ifVersion(ifVersion));
    }

    @Override
    public long put(String key, String value) {
        return Writes.put(this, Operation.put(key, value));
    }

    @Override
    public long put(String key, String value, long ifVersion) {
        return Writes.put(this, Operation.put(key, value).ifVersion(ifVersion));
    }

    @Override
    public boolean delete(String key) {
        return Writes.delete(this, Operation.delete(key));
    }

    @Override
    public boolean delete(String key, long ifVersion) {
        return Writes.delete(this, Operation.delete(key).ifVersion(ifVersion));
    }

    @Override
    public long txn(Operation... operations) {
        return txn(List.of(operations));
    }

    @Override
    public long txn(List<Operation> operations) {
        return Writes.txn(this, operations);
    }

    @Override
    public Runnable wrap(Runnable task) {
        Objects.requireNonNull(task, "task");
        Object carried = carried();
        return () -> Scope.runWrapped(this, carried, LeaseCall.withoutResult(lease -> task.run()));
    }

    @Override
    public <T> Callable<T> wrap(Callable<T> task) {
        Objects.requireNonNull(task, "task");
        Object carried = carried();
        return () -> Scope.runWrapped(this, carried, lease -> task.call());
    }

    @Override
    public Binding bind() {
        // true: this thread holds the lease itself, unlike a wrapped task. So nested calls on this thread share the
        // lease.
        return Scope.enter(this, true);
    }

    @Override
    public void stopRenewing() {
        keeper.stopRenewing();
    }

    @Override
    public void close() {
        keeper.close();
    }

    @Override
    public String toString() {
        return "lease " + name() + " (token " + token() + ")";
    }
}

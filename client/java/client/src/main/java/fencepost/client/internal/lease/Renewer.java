package fencepost.client.internal.lease;

import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Renews all leases of one client, and notices when their deadlines pass. Each lease is represented by its
 * {@link Keeper}, whose {@code grant} has the lease's name, token and TTL, and whose {@code term} says when its next
 * renewal is due.
 *
 * <p>Leases are sorted into batches, and each {@link Batch} is renewed with one request (rule C19 in
 * docs/reference/clients.md). A timer runs {@link #step}, which lets each batch check its deadlines and start a renewal
 * on a worker thread.
 */
public final class Renewer {
    static final int MAX_BATCH_LEASES = 1000;

    /**
     * The renewers in this process that have leases. One that has no leases left is removed at its next step. Only
     * {@link #heldAt} reads this set.
     */
    private static final Set<Renewer> ACTIVE = ConcurrentHashMap.newKeySet();
    /** The limit on batches that are being renewed concurrently. Each takes a thread. */
    private static final int MAX_RENEWALS = 64;
    /** After a proxy has refused a batch, for how long batches stay small before full ones are tried again. */
    private static final long SMALL_BATCH_MS = 60_000;
    /**
     * The longest interval between steps. Timers stop while the machine sleeps, but the lease runs on. Frequent steps
     * notice that soon after the machine wakes.
     */
    private static final long MAX_STEP_MS = 1000;
    private static final long MIN_STEP_MS = 5;

    /**
     * What the leases of one batch must have in common.
     *
     * @param ttlOrder the TTL, rounded down to a power of two. A batch is renewed whenever any of its leases is due, so
     *     leases with very different TTLs are kept apart
     * @param denied whether the client has lost the permission to renew the lease. Such leases are kept apart, because
     *     a node refuses a whole batch for one of them
     * @param maxLeases the limit on the size of the batch
     */
    record Group(long ttlOrder, boolean denied, int maxLeases) { }

    private final Cluster cluster;
    private final Semaphore renewals = new Semaphore(MAX_RENEWALS);
    /** Guards the fields below, and which leases a batch has. */
    private final ReentrantLock lock = new ReentrantLock();
    private final Set<Batch> batches = new LinkedHashSet<>();
    private final Map<Keeper, Batch> batchOf = new HashMap<>();
    /** The reduced batch size, which applies until the time {@code smallBatchUntil}. */
    private int smallBatchLeases;
    private long smallBatchUntil;
    /** The timer for the next step, which is due at {@code nextStepAt}. That time is FOREVER if no step is scheduled. */
    private Future<?> nextStep;
    private long nextStepAt = Time.FOREVER;

    Renewer(Cluster cluster) {
        this.cluster = cluster;
    }

    /**
     * Returns the keepers in this process that hold the named lease with one of these tokens, through any client that
     * is configured with this endpoint. It exists for the JUnit module's test server.
     */
    public static List<Keeper> heldAt(BaseUrl endpoint, String name, List<?> tokens) {
        return ACTIVE.stream()
                .filter(renewer -> renewer.cluster.hasEndpoint(endpoint))
                .flatMap(renewer -> renewer.keepers().stream())
                .filter(keeper -> keeper.grant().name().equals(name) && tokens.contains(keeper.grant().token()))
                .toList();
    }

    /** Starts renewing a lease. If the client is already closed, the lease is lost immediately. */
    void add(Keeper keeper) {
        // While it holds a lease, the client polls the cluster's member list (follow), and keeps spare connections for
        // a failover (enter). remove undoes both.
        cluster.members().follow();
        cluster.warmer().enter();
        lock.lock();
        try {
            // false: a new lease is not denied.
            place(keeper, false);
        } finally {
            lock.unlock();
        }
        if (cluster.closed()) {
            // The loss has no cause (null). The cluster may still count this client as the holder (true), so a later
            // Lease.close sends a release.
            keeper.lose("closed", null, true);
        }
        if (!keeper.held()) {
            remove(keeper); // the hook "acquired" may have ended the lease before it was added
        }
    }

    void remove(Keeper keeper) {
        lock.lock();
        try {
            if (displace(keeper)) {
                cluster.members().unfollow();
                cluster.warmer().leave();
            }
        } finally {
            lock.unlock();
        }
    }

    /** Moves a lease to another batch if its group has changed. */
    void regroup(Keeper keeper, boolean denied) {
        lock.lock();
        try {
            Batch batch = batchOf.get(keeper);
            if (batch != null && !batch.group().equals(groupOf(keeper, denied))) {
                displace(keeper);
                place(keeper, denied);
            }
        } finally {
            lock.unlock();
        }
    }

    /** Limits batches to this many leases for the next SMALL_BATCH_MS, because a proxy has refused a larger one. */
    void limit(int leases) {
        lock.lock();
        try {
            smallBatchLeases = Math.min(leases, maxLeases());
            smallBatchUntil = Time.now() + SMALL_BATCH_MS;
        } finally {
            lock.unlock();
        }
    }

    /** Marks all leases as lost, because the client is being closed. They are not released. */
    void close() {
        keepers().forEach(keeper -> keeper.lose("closed", null, true));
    }

    private List<Keeper> keepers() {
        lock.lock();
        try {
            return List.copyOf(batchOf.keySet());
        } finally {
            lock.unlock();
        }
    }

    private int maxLeases() {
        return Time.now() < smallBatchUntil ? smallBatchLeases : MAX_BATCH_LEASES;
    }

    private Group groupOf(Keeper keeper, boolean denied) {
        return new Group(Long.highestOneBit(keeper.grant().renewalTtlMs()), denied, maxLeases());
    }

    /** Adds the lease to a batch of its group, and makes sure that a step comes in time. The caller holds the lock. */
    private void place(Keeper keeper, boolean denied) {
        Batch batch = batchFor(keeper, groupOf(keeper, denied));
        batches.add(batch);
        batchOf.put(keeper, batch);
        batch.add(keeper);
        stepWithin(Math.min(keeper.term().dueInMs(), batch.stepMs()));
    }

    private Batch batchFor(Keeper keeper, Group group) {
        // With a limit of one lease, every existing batch is full, so the search is skipped.
        if (group.maxLeases > 1) {
            for (Batch batch : batches) {
                if (batch.group().equals(group) && batch.fits(keeper)) {
                    return batch;
                }
            }
        }
        return new Batch(cluster, this, group);
    }

    /** Removes the lease from its batch, and returns false if it was in none. The caller holds the lock. */
    private boolean displace(Keeper keeper) {
        Batch batch = batchOf.remove(keeper);
        if (batch == null) {
            return false;
        }
        batch.remove(keeper);
        if (batch.isEmpty()) {
            batches.remove(batch);
        }
        return true;
    }

    /** Schedules a step in about this many milliseconds, unless there are no leases, or an earlier step is scheduled. */
    private void stepWithin(long ms) {
        lock.lock();
        try {
            long delayMs = Math.max(MIN_STEP_MS, Math.min(ms, MAX_STEP_MS));
            if (batches.isEmpty() || Time.now() + delayMs >= nextStepAt) {
                return;
            }
            if (nextStep != null) {
                nextStep.cancel(false);
            }
            nextStepAt = Time.now() + delayMs;
            nextStep = Threads.after(delayMs, this::step);
            ACTIVE.add(this);
        } finally {
            lock.unlock();
        }
    }

    /**
     * Marks the leases whose deadline has passed as lost, and starts the renewals that are due. It runs on the timer
     * thread.
     */
    private void step() {
        List<Batch> all;
        lock.lock();
        try {
            nextStepAt = Time.FOREVER;
            all = List.copyOf(batches);
            if (all.isEmpty()) {
                ACTIVE.remove(this);
            }
        } finally {
            lock.unlock();
        }
        long nextMs = MAX_STEP_MS;
        try {
            for (Batch batch : all) {
                // batch.step() returns the time until that batch needs its next step.
                nextMs = Math.min(nextMs, batch.step());
            }
        } finally {
            stepWithin(nextMs); // even if a batch has thrown because no worker thread could be started
        }
    }

    /** Starts a renewal on a worker, and returns false if too many are running. */
    boolean start(Runnable renewal) {
        if (!renewals.tryAcquire()) {
            return false;
        }
        boolean started = false;
        try {
            Threads.start(renewal).whenComplete((done, failure) -> {
                renewals.release();
                // Step again as soon as possible: the batch may need a retry, and another may be waiting for this
                // permit.
                stepWithin(0);
            });
            started = true;
        } finally {
            if (!started) {
                renewals.release();
            }
        }
        return true;
    }
}

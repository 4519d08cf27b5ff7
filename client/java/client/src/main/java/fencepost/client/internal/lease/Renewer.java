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

/** Renews the leases of a client in batches, and watches their deadlines (C19). */
public final class Renewer {
    static final int MAX_BATCH_LEASES = 1000;

    /** The renewers that have leases, or have just had some. */
    private static final Set<Renewer> ACTIVE = ConcurrentHashMap.newKeySet();
    /** How many batches are being renewed at once, each by a thread. */
    private static final int MAX_RENEWALS = 64;
    /** After this time, full batches are tried again at a proxy that has refused them. */
    private static final long SMALL_BATCH_MS = 60_000;
    /** Timers stand still while the machine sleeps, and the lease's time doesn't. So the clocks are read at least every second. */
    private static final long MAX_STEP_MS = 1000;
    private static final long MIN_STEP_MS = 5;

    /**
     * Leases share a batch if their TTLs are of the same order, so that a short one doesn't set the pace of all.
     * A node refuses a whole batch for one lease without permission, so those are denied, and kept apart.
     */
    record Group(long ttlOrder, boolean denied, int maxLeases) { }

    private final Cluster cluster;
    private final Semaphore renewals = new Semaphore(MAX_RENEWALS);
    /** Guards the fields below, and which leases a batch has. */
    private final ReentrantLock lock = new ReentrantLock();
    private final Set<Batch> batches = new LinkedHashSet<>();
    private final Map<Keeper, Batch> batchOf = new HashMap<>();
    private int smallBatchLeases;
    private long smallBatchUntil;
    private Future<?> nextStep;
    private long nextStepAt = Time.FOREVER;

    Renewer(Cluster cluster) {
        this.cluster = cluster;
    }

    /** Returns the holders of a lease in this process, through any client that was given this endpoint. */
    public static List<Keeper> heldAt(BaseUrl endpoint, String name, List<?> tokens) {
        return ACTIVE.stream()
                .filter(renewer -> renewer.cluster.hasEndpoint(endpoint))
                .flatMap(renewer -> renewer.keepers().stream())
                .filter(keeper -> keeper.grant().name().equals(name) && tokens.contains(keeper.grant().token()))
                .toList();
    }

    void add(Keeper keeper) {
        cluster.members().follow();
        cluster.warmer().enter();
        lock.lock();
        try {
            place(keeper, false);
        } finally {
            lock.unlock();
        }
        if (cluster.closed()) {
            keeper.lose("closed", null, true);
        }
        if (!keeper.held()) {
            remove(keeper); // a hook may have ended it before it was added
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

    /** Moves a lease to a batch that fits it now. */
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

    /** Makes batches smaller for a while. */
    void limit(int leases) {
        lock.lock();
        try {
            smallBatchLeases = Math.min(leases, maxLeases());
            smallBatchUntil = Time.now() + SMALL_BATCH_MS;
        } finally {
            lock.unlock();
        }
    }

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

    private void place(Keeper keeper, boolean denied) {
        Batch batch = batchFor(keeper, groupOf(keeper, denied));
        batches.add(batch);
        batchOf.put(keeper, batch);
        batch.add(keeper);
        stepWithin(Math.min(keeper.term().dueInMs(), batch.stepMs()));
    }

    private Batch batchFor(Keeper keeper, Group group) {
        if (group.maxLeases > 1) {
            for (Batch batch : batches) {
                if (batch.group().equals(group) && batch.fits(keeper)) {
                    return batch;
                }
            }
        }
        return new Batch(cluster, this, group);
    }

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

    /** Ends the leases whose deadline has passed, and starts the renewals that are due. It runs on the timer's thread. */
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
                nextMs = Math.min(nextMs, batch.step());
            }
        } finally {
            stepWithin(nextMs); // also if no thread could be started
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

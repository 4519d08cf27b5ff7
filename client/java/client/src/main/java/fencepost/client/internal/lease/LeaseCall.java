package fencepost.client.internal.lease;

import fencepost.client.Hooks;
import fencepost.client.Lease;
import fencepost.client.LeaseHeldException;
import fencepost.client.LeaseRequest;
import fencepost.client.OnceRequest;
import fencepost.client.Task;
import fencepost.client.Work;
import fencepost.client.internal.once.Calendar;
import fencepost.client.internal.once.Occasion;
import fencepost.client.internal.once.RunValue;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Time;
import java.time.Duration;
import java.time.InstantSource;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.stream.Stream;

/**
 * Implements {@link LeaseRequest}. It validates the settings, and ties the parts together: {@link Acquisition} acquires
 * the lease, the {@link Renewer} renews it, and {@link Interrupter} runs the work under it.
 *
 * <p>In the setters, {@code Time.millis} converts a duration to milliseconds, and throws unless it is between the last
 * two arguments. A lease's {@link Keeper} tracks whether the lease is still held.
 */
final class LeaseCall implements LeaseRequest {
    private static final long MIN_TTL_MS = 100;
    private static final long MAX_GRACE_MS = 60_000;

    private final Leases leases;
    private final String name;
    private final Options options;

    LeaseCall(Leases leases, String name, Options options) {
        this.leases = leases;
        this.name = name;
        this.options = options;
    }

    /** Returns a copy of this request, with the change applied to its options. */
    private LeaseCall with(Consumer<Options> change) {
        return new LeaseCall(leases, name, options.with(change));
    }

    @Override
    public LeaseRequest ttl(Duration ttl) {
        return with(copy -> copy.ttlMs = Time.millis("the TTL", ttl, MIN_TTL_MS, Time.DAY_MS));
    }

    @Override
    public LeaseRequest initialTtl(Duration ttl) {
        return with(copy -> copy.initialTtlMs = Time.millis("the initial TTL", ttl, MIN_TTL_MS, Time.DAY_MS));
    }

    @Override
    public LeaseRequest waitUpTo(Duration wait) {
        return with(copy -> copy.waitMs = Time.millis("the wait", wait, 0, Time.FOREVER));
    }

    @Override
    public LeaseRequest waitForever() {
        return with(copy -> copy.waitMs = Time.FOREVER);
    }

    @Override
    public LeaseRequest holder(String holder) {
        return with(copy -> copy.holder = Objects.requireNonNull(holder, "holder"));
    }

    @Override
    public LeaseRequest metadata(Map<String, String> metadata) {
        return with(copy -> copy.metadata = Map.copyOf(metadata));
    }

    @Override
    public LeaseRequest slots(int slots) {
        return with(copy -> copy.slots = positive("slots", slots));
    }

    @Override
    public LeaseRequest take(int take) {
        return with(copy -> copy.take = positive("take", take));
    }

    private static int positive(String setting, int count) {
        if (count < 1) {
            throw new IllegalArgumentException(setting + " must be at least 1, not " + count);
        }
        return count;
    }

    @Override
    public LeaseRequest grace(Duration grace) {
        return with(copy -> copy.graceMs = Time.millis("the grace period", grace, 0, MAX_GRACE_MS));
    }

    @Override
    public LeaseRequest hooks(Hooks hooks) {
        Objects.requireNonNull(hooks, "hooks");
        return with(copy -> copy.hooks = Stream.concat(copy.hooks.stream(), Stream.of(hooks)).toList());
    }

    @Override
    public LeaseRequest interruptOnLoss(boolean interrupt) {
        return with(copy -> copy.interruptOnLoss = interrupt);
    }

    @Override
    public HeldLease acquire() {
        HookQueue hooks = new HookQueue(options.hooks, leases.hookCalls(), leases.cluster().log());
        Stopwatch began = Stopwatch.start();
        Grant grant = new Acquisition(leases.cluster(), name, options, hooks).run();
        Duration waited = Duration.ofMillis(began.elapsedMs());
        HeldLease lease = new HeldLease(leases, grant, hooks);
        hooks.acquired(lease, waited);
        leases.renewer().add(lease.keeper());
        return lease;
    }

    @Override
    public Optional<Lease> tryAcquire() {
        try {
            return Optional.of(acquire());
        } catch (LeaseHeldException held) {
            return Optional.empty();
        }
    }

    @Override
    public <T, E extends Throwable> T call(Work<T, E> work) throws E {
        Objects.requireNonNull(work, "work");
        // If this thread is already running work under the lease, share it. The outer call then closes it. Scope.owned
        // searches the leases that this thread holds, and covers checks that the client, name and slots match.
        HeldLease shared = Scope.owned(lease -> lease.covers(leases, name, options));
        HeldLease lease = shared != null ? shared : acquire();
        T result;
        try {
            result = Interrupter.runUnder(lease, options.interruptOnLoss, work);
        } finally {
            if (shared == null) {
                lease.close();
            }
        }
        // Even work that has returned normally is no success if the lease was lost meanwhile.
        lease.keeper().throwIfLost();
        return result;
    }

    @Override
    public <E extends Throwable> void run(Task<E> task) throws E {
        call(withoutResult(task));
    }

    @Override
    public <E extends Throwable> boolean tryRun(Task<E> task) throws E {
        Objects.requireNonNull(task, "task");
        AtomicBoolean started = new AtomicBoolean();
        try {
            run(lease -> {
                started.set(true);
                task.run(lease);
            });
        } catch (LeaseHeldException held) {
            if (started.get()) {
                throw held; // the task itself has thrown this, for a lease that it tried to acquire
            }
        }
        return started.get();
    }

    @Override
    public <T, E extends Throwable> T lead(Work<T, E> work) throws E {
        Objects.requireNonNull(work, "work");
        if (Scope.owned(lease -> lease.covers(leases, name, options)) != null) {
            return call(work); // a nested call can't start over, since only the outer call can acquire the lease again
        }
        // Campaign waits for the lease and runs the work, and starts over after a loss or a temporary error.
        return Campaign.run(leases.cluster(), name, this, work);
    }

    /** Adapts a task to work that returns null. */
    static <E extends Throwable> Work<Void, E> withoutResult(Task<E> task) {
        Objects.requireNonNull(task, "task");
        return lease -> {
            task.run(lease);
            return null;
        };
    }

    @Override
    public OnceRequest oncePer(Duration period) {
        return oncePer(period, ZoneOffset.UTC);
    }

    @Override
    public OnceRequest oncePer(Duration period, ZoneId zone) {
        long lengthMs = Time.millis("the period", period, 1000, 366 * Time.DAY_MS);
        // The Calendar decides which period a run belongs to. By default, the job waits for its lease for one period.
        return once(new Calendar(lengthMs, zone, InstantSource.system()), lengthMs);
    }

    @Override
    public OnceRequest onceFor(String value) {
        return once(new RunValue(value), Time.DAY_MS);
    }

    /**
     * Returns the request for a job that runs once. It waits for defaultWaitMs, unless the program has set a wait.
     *
     * @param occasion what the job runs once for: each period, or one value
     */
    private OnceRequest once(Occasion occasion, long defaultWaitMs) {
        if (options.slots > 1 || options.take > 1) {
            throw new IllegalArgumentException("a job that runs once needs its lease alone, so it can't have slots");
        }
        LeaseCall waiting = options.waitMs == Options.UNSET ? with(copy -> copy.waitMs = defaultWaitMs) : this;
        // The key NAME/once stores the job's record. false: the job is not at-most-once, so a failed run may be
        // repeated.
        return new OnceCall(leases, name, name + "/once", waiting, occasion, false);
    }
}

package fencepost.shedlock;

import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * One ShedLock lock, with its lease and fences, from its acquisition to its release, including all extensions. Any
 * thread may extend or unlock it.
 */
final class HeldLock {
    private static final System.Logger LOG = System.getLogger(FencepostLockProvider.class.getName());

    private final Lease lease;
    /** Makes the lease the locking thread's current lease, until the binding is closed. */
    private final Lease.Binding binding;
    /**
     * Enforces {@code lockAtLeastFor}: up to a day through the lease's first TTL, and beyond that through a stored key.
     */
    private final MinimumHold minimum;
    private final ScheduledExecutorService timer;
    /** One for each data source. A fence makes the locking thread's transactions check the lease's token. */
    private final List<Fence> fences = new ArrayList<>();
    private final long acquiredAt = System.nanoTime();
    /** True once {@code lockAtMostFor} has passed without an unlock. */
    private volatile boolean expired;
    /** True once {@link #leaveThread} has run. */
    private volatile boolean leftThread;

    private final ReentrantLock mutex = new ReentrantLock(); // guards the fields below
    /** The same lock at the provider that fencepost replaces. It does nothing if there is no such provider. */
    private FormerLock former;
    /** The scheduled call of {@link #expire}. */
    private Future<?> expiry;
    /** The minimum time from the acquisition to the release of the lease. */
    private Duration heldAtLeast;

    HeldLock(Lease lease, MinimumHold minimum, FormerLock former, ScheduledExecutorService timer) {
        this.lease = lease;
        this.binding = lease.bind();
        this.minimum = minimum;
        this.former = former;
        this.timer = timer;
    }

    void fence(List<FencedDataSource> dataSources, List<String> resources) throws SQLException {
        for (FencedDataSource dataSource : dataSources) {
            fences.add(dataSource.fence(lease, resources.toArray(String[]::new)));
        }
    }

    /** Starts to enforce {@code lockAtLeastFor} and {@code lockAtMostFor}, and returns the lock to give to ShedLock. */
    SimpleLock start(LockConfiguration configuration) {
        // A lockAtLeastFor of more than a day is stored in a key. The lease then needn't be held for it, and ofLease is
        // zero.
        minimum.record(lease);
        heldAtLeast = minimum.ofLease();
        expiry = expireAtEndOf(configuration);
        return new Handle();
    }

    /** Releases a lease under which no job has run. */
    void giveUp() {
        leaveThread();
        lease.close();
    }

    private Duration age() {
        return Duration.ofNanos(System.nanoTime() - acquiredAt);
    }

    private Future<?> after(Duration delay, Runnable task) {
        return timer.schedule(task, TimeUnit.NANOSECONDS.convert(delay), TimeUnit.NANOSECONDS);
    }

    /**
     * Schedules {@link #expire} for the end of {@code lockAtMostFor}. That time counts from the lock request, as it
     * does for the provider that fencepost replaces. Otherwise the job could outlast that provider's lock.
     */
    private Future<?> expireAtEndOf(LockConfiguration configuration) {
        return after(Duration.between(ClockProvider.now(), configuration.getLockAtMostUntil()), this::expire);
    }

    private void expire() {
        LOG.log(System.Logger.Level.WARNING,
                "lock {0} is released after lockAtMostFor, while its job still runs; the job''s transactions now fail", lease.name());
        // The closed fences keep refusing the job's statements. Close them before the release, so that the job's thread
        // can acquire a new lock as soon as this one is free.
        lease.stopRenewing();
        fences.forEach(Fence::close);
        expired = true;
        lease.close();
    }

    Lease lease() {
        return lease;
    }

    boolean hasExpired() {
        return expired;
    }

    boolean hasLeftThread() {
        return leftThread;
    }

    /** Closes the job's fences, and stops the lease from being the locking thread's current lease. */
    void leaveThread() {
        leftThread = true;
        fences.forEach(Fence::close);
        binding.close();
    }

    /**
     * Extends the lock. It returns false if the lock has expired or is lost, or if the former provider's lock can't be
     * extended. The fences then stay on the thread, so that a job which continues after losing its lease is refused.
     */
    private boolean extend(LockConfiguration configuration) {
        Optional<FormerLock> extended = lease.isHeld() ? former.extend(configuration) : Optional.empty();
        if (extended.isEmpty()) {
            return false;
        }
        former = extended.get();
        // It is too late if the expiry can no longer be cancelled, or if the lease was lost during the call above.
        if (!expiry.cancel(false) || !lease.isHeld()) {
            return false;
        }
        expiry = expireAtEndOf(configuration);
        Duration wanted = age().plus(configuration.getLockAtLeastFor());
        if (wanted.compareTo(heldAtLeast) > 0) {
            heldAtLeast = wanted;
        }
        return true;
    }

    /** Closes the fences, and releases the lease now or, if {@code lockAtLeastFor} has not passed yet, once it has. */
    private void unlock() {
        expiry.cancel(false);
        leaveThread();
        Duration remaining = heldAtLeast.minus(age());
        if (remaining.isNegative() || remaining.isZero()) {
            lease.close();
        } else {
            if (heldAtLeast.compareTo(minimum.initialTtl()) <= 0) {
                // The lease's first TTL already covers lockAtLeastFor, so it needs no more renewals.
                lease.stopRenewing();
            }
            after(remaining, lease::close);
        }
        former.unlock();
    }

    /**
     * The SimpleLock that ShedLock gets. Each extension replaces it with a new one. Unlike ShedLock's
     * AbstractSimpleLock, it can still be unlocked after an extension has failed. Otherwise the thread would stay
     * fenced for ever.
     */
    private final class Handle implements SimpleLock {
        private boolean valid = true;

        @Override
        public void unlock() {
            mutex.lock();
            try {
                requireValid();
                valid = false;
                HeldLock.this.unlock();
            } finally {
                mutex.unlock();
            }
        }

        @Override
        public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
            mutex.lock();
            try {
                requireValid();
                if (!HeldLock.this.extend(new LockConfiguration(ClockProvider.now(), lease.name(), lockAtMostFor, lockAtLeastFor))) {
                    return Optional.empty();
                }
                valid = false;
                return Optional.of(new Handle());
            } finally {
                mutex.unlock();
            }
        }

        private void requireValid() {
            if (!valid) {
                throw new IllegalStateException("lock " + lease.name() + " has already been unlocked or extended");
            }
        }
    }
}

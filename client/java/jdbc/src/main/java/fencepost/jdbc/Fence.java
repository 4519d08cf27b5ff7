package fencepost.jdbc;

import fencepost.client.FencepostException;
import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;

/**
 * The scope in which a thread's transactions on one {@link FencedDataSource} carry a lease's token. It also covers
 * tasks on other threads, if they were wrapped with {@link Lease#wrap(Runnable)} inside the scope.
 */
public final class Fence implements AutoCloseable {
    /** The size at which {@link #entered} is cleared. Targets are then entered again when needed. */
    private static final int MAX_TARGETS = 10_000;
    /**
     * A counter that orders the openings and expiries of all fences.
     *
     * <p>A fence <i>expires</i> if another thread closes it after its lease has ended, as a timer does when a ShedLock
     * job exceeds lockAtMostFor. The expired fence stays on the job's thread, and refuses its statements. That thread
     * may later open a new fence, which <i>supersedes</i> the expired one: only the new fence then applies.
     */
    private static final AtomicLong EVENTS = new AtomicLong();

    private final FencedDataSource dataSource;
    private final Lease lease;
    private final List<String> resources;
    /** The guard call for the job's database. It is null until the job has reached a database. */
    private volatile Guard guard;
    /** The thread that opened the fence. */
    private final Thread owner = Thread.currentThread();
    /** True if the lease was among the owner thread's current leases when the fence was opened. */
    private final boolean leaseWasCurrent;
    /** The first error with which the database refused the token as stale. It holds null if there was none. */
    private final AtomicReference<SQLException> staleRefusal = new AtomicReference<>();
    /** The targets (databases and search paths) on which this fence has shut out former holders. */
    private final Set<Target> entered = ConcurrentHashMap.newKeySet();
    /** The databases where former holders could not be shut out, because the user may not call the guard. */
    private final Set<String> denied = ConcurrentHashMap.newKeySet();
    /**
     * The pool's physical connections on which the job may have left settings or locks. Access is synchronized on the
     * set.
     */
    private final Set<Pool.Member> used = Collections.newSetFromMap(new WeakHashMap<>());
    /** The value of EVENTS when the fence was opened. */
    private final long openedAt = EVENTS.incrementAndGet();
    /** The value of EVENTS when the fence expired, or Long.MAX_VALUE if it has not. */
    private volatile long expiredAt = Long.MAX_VALUE;
    private volatile boolean closed;
    /** True if a thread other than the owner has closed the fence. */
    private volatile boolean closedElsewhere;

    Fence(FencedDataSource dataSource, Lease lease, List<String> resources) {
        this.dataSource = dataSource;
        this.lease = lease;
        this.resources = resources;
        this.leaseWasCurrent = Lease.allCurrent().contains(lease);
    }

    /**
     * Ends the scope, and leaves the lease as it is. A transaction that is still open can no longer commit.
     * The scope's connections and wrapped tasks are refused from now on. Call it on the thread that opened the fence.
     */
    @Override
    public void close() {
        closed = true;
        if (Thread.currentThread() == owner) {
            // Remove this fence from the thread's list of fences.
            Scopes.current().without(this).install();
        } else {
            closedElsewhere = true;
            if (!lease.isHeld()) {
                expiredAt = Math.min(expiredAt, EVENTS.incrementAndGet());
            }
        }
    }

    FencedDataSource dataSource() {
        return dataSource;
    }

    List<String> resources() {
        return resources;
    }

    /**
     * Returns the guard call for the job's transactions. If none is known yet, it chooses one for the connection's
     * database.
     */
    Guard guard(Connection connection) throws SQLException {
        if (guard == null) {
            try {
                Dialect dialect = Dialect.of(connection);
                // The first of the dialect's guard calls is the preferred one.
                guard = new Guard(dialect, dialect.guardCalls().get(0), resources, lease.name(), lease.token());
            } catch (GuardSetupException e) {
                throw SqlErrors.nonTransient(e);
            }
        }
        return guard;
    }

    /** Shuts out former holders on the target to which the data source currently leads. */
    void open() throws SQLException {
        try {
            // true: commit the call. The entry says which guard call has worked, and on which target.
            Guard.Entry entry = dataSource.callGuard(resources, lease.name(), lease.token(), true);
            guard = entry.guard();
            markEntered(entry.target());
        } catch (IllegalStateException e) {
            // A router without a default target has no database yet. Each target is entered before the job's first statement there.
        }
    }

    /**
     * Reports whether this fence makes a nested fence needless, because it has the same lease and all of those
     * resources.
     */
    boolean covers(Lease other, List<String> names) {
        return lease == other && resources.containsAll(names);
    }

    /**
     * Reports whether the current thread should drop this fence from its list of fences. That is so if another thread
     * has closed the fence, and the lease is no longer current on this thread, which opened the fence. It happens when
     * a ShedLock lock is unlocked on another thread.
     */
    boolean isAbandoned() {
        return closedElsewhere && leaseWasCurrent && Thread.currentThread() == owner && !Lease.allCurrent().contains(lease);
    }

    /**
     * Reports whether the current thread may open a fence for the lease {@code next} in place of this one. Only the
     * thread that opened this fence may, and only after the fence has expired.
     *
     * <p>If ShedLock is still running a job on the thread, {@code next} must also have the same name as this fence's
     * lease. Otherwise the job whose fence has expired could write again, under an unrelated lease.
     */
    boolean mayBeSupersededFor(Lease next) {
        if (expiredAt == Long.MAX_VALUE || Thread.currentThread() != owner) {
            return false;
        }
        return next.name().equals(lease.name()) || !dataSource.drivers().isInShedLockJob();
    }

    /** Reports whether this fence's thread opened the fence {@code later} after this one had expired. */
    boolean isSupersededBy(Fence later) {
        return expiredAt < later.openedAt && owner == later.owner;
    }

    boolean hasEntered(Target target) {
        return entered.contains(target);
    }

    boolean hasEnteredDatabase(Target target) {
        return entered.stream().anyMatch(other -> other.database().equals(target.database()));
    }

    private void markEntered(Target target) {
        if (entered.size() >= MAX_TARGETS) {
            entered.clear();
        }
        entered.add(target);
    }

    /**
     * Shuts out former holders on a target, by committing a call of the guard. The connection must not be in one of the
     * job's transactions.
     *
     * <p>If the guard is missing, the user may not call it, or the resource belongs to another lease, this returns
     * without marking the target as entered. The job may still read there, but the guard fails in each writable
     * transaction.
     */
    void enter(Connection connection, Target target) throws SQLException {
        if (hasEntered(target)) {
            return;
        }
        Target reached;
        try {
            // Call the guard under the target's search path, commit (true), and note on which target the call has run.
            reached = Guard.enter(connection, target.schemas(), resources, lease.name(), lease.token(), true).target();
        } catch (GuardSetupException e) {
            if (e.getCause() instanceof SQLException cause && SqlErrors.isGuardDenied(cause)) {
                denied.add(target.database());
            }
            return;
        } catch (SQLException e) {
            Refusal refusal = Refusal.of(e).orElse(null);
            if (SqlErrors.isGuardDenied(e)) {
                denied.add(target.database());
            } else if (refusal != Refusal.WRONG_LEASE) {
                throw refusal == null ? e : SqlErrors.nonTransient(refused(refusal, e));
            }
            return;
        }
        // The call has succeeded. If an earlier one was denied, the job has already used this database.
        if (denied.contains(target.database())) {
            throw SqlErrors.misuse("the job has read this database before the fence could shut out former holders, as a user who "
                    + "may not call the guard: grant that, or send the job's first statement there as the user who writes");
        }
        if (!reached.database().equals(target.database())) {
            throw SqlErrors.misuse("the fence can't shut out former holders in this connection's database, because the data source "
                    + "now leads to another: run a statement on the connection before you change the route");
        }
        markEntered(target);
    }

    void markUsed(Pool.Member connection) {
        synchronized (used) {
            used.add(connection);
        }
    }

    /** Reports whether the job may have left settings or locks on the connection, as recorded by {@link #markUsed}. */
    boolean hasChanged(Pool.Member connection) {
        synchronized (used) {
            return used.contains(connection);
        }
    }

    /**
     * Keeps the pool from reusing the connections on which the job may have left settings or locks. After a refusal,
     * the job's own clean-up may not have run.
     */
    void discardConnections() {
        List<Pool.Member> connections;
        synchronized (used) {
            connections = List.copyOf(used);
            used.clear();
        }
        connections.forEach(Pool.Member::discard);
    }

    /**
     * Returns the reason why no more statements may run in this fence: the token is stale, the lease is lost (which
     * includes a passed deadline), or the fence is closed. It returns null if statements may still run.
     */
    RuntimeException ended() {
        SQLException stale = staleRefusal.get();
        if (stale != null) {
            return new StaleTokenException(lease, stale);
        }
        try {
            lease.check();
        } catch (LeaseLostException e) {
            return e;
        }
        if (closed) {
            return new IllegalStateException(
                    "the fence of lease " + lease.name() + " is closed: finish its tasks and transactions inside it");
        }
        return null;
    }

    /**
     * Records the database's refusal, and returns the exception for the application. After a stale token, the fence has
     * ended and the lease counts as lost.
     */
    FencepostException refused(Refusal refusal, SQLException cause) {
        if (refusal == Refusal.STALE_TOKEN) {
            staleRefusal.compareAndSet(null, cause);
        }
        // TOKEN_REQUIRED only means that a statement has tried to change a protected table that is not among the
        // resources. The other refusals come from the guard itself, and block the job's clean-up statements too.
        if (refusal != Refusal.TOKEN_REQUIRED) {
            discardConnections();
        }
        return refused(lease, refusal, cause);
    }

    /** Returns the exception for a refusal. If the token is stale, it also reports that to the lease. */
    static FencepostException refused(Lease lease, Refusal refusal, SQLException cause) {
        if (refusal == Refusal.STALE_TOKEN) {
            lease.reportStale(cause);
            return new StaleTokenException(lease, cause);
        }
        String advice = refusal == Refusal.WRONG_LEASE
                ? "the resource belongs to another lease than " + lease.name() + ": correct the name, or reassign the resource"
                : "the table is protected: add it to the resources of lease " + lease.name();
        return new GuardSetupException(advice + " (" + cause.getMessage() + ")", cause);
    }

    /**
     * Calls the guard on another connection, to find out whether the token is stale. If it is, {@link #ended} reports
     * that afterwards.
     */
    void askGuard() {
        try {
            // false: roll the call back, since it is only a check.
            dataSource.callGuard(resources, lease.name(), lease.token(), false);
        } catch (SQLException e) {
            Refusal.of(e).ifPresent(refusal -> refused(refusal, e));
        } catch (GuardSetupException | IllegalStateException e) {
            // The guard is missing, or a router has no target, so the token can't be checked. The caller reports its own error.
        }
    }
}

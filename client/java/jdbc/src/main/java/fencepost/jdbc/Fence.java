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
 * The scope in which a thread's transactions on one {@link FencedDataSource} carry a lease's token.
 * It also covers the tasks that {@link Lease#wrap(Runnable)} has wrapped in it.
 */
public final class Fence implements AutoCloseable {
    /** Beyond this, the targets are forgotten, and entered again when needed. */
    private static final int MAX_TARGETS = 10_000;
    private static final AtomicLong EVENTS = new AtomicLong();

    private final FencedDataSource dataSource;
    private final Lease lease;
    private final List<String> resources;
    /** It is null until the job has reached a database. */
    private volatile Guard guard;
    private final Thread owner = Thread.currentThread();
    private final boolean leaseWasCurrent;
    private final AtomicReference<SQLException> staleRefusal = new AtomicReference<>();
    /** Where former holders have been shut out. */
    private final Set<Target> entered = ConcurrentHashMap.newKeySet();
    /** The databases where that failed, because the user may not call the guard. */
    private final Set<String> denied = ConcurrentHashMap.newKeySet();
    /** The connections that may have the job's settings and locks. Its monitor guards it. */
    private final Set<Pool.Member> used = Collections.newSetFromMap(new WeakHashMap<>());
    private final long openedAt = EVENTS.incrementAndGet();
    /** When another thread closed the fence after the end of its lease, as a timer does. */
    private volatile long expiredAt = Long.MAX_VALUE;
    private volatile boolean closed;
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

    /** Returns the guard of the first database that the job has reached. */
    Guard guard(Connection connection) throws SQLException {
        if (guard == null) {
            try {
                Dialect dialect = Dialect.of(connection);
                guard = new Guard(dialect, dialect.guardCalls().get(0), resources, lease.name(), lease.token());
            } catch (GuardSetupException e) {
                throw SqlErrors.nonTransient(e);
            }
        }
        return guard;
    }

    /** Shuts out former holders where the data source leads now. */
    void open() throws SQLException {
        try {
            Guard.Entry entry = dataSource.callGuard(resources, lease.name(), lease.token(), true);
            guard = entry.guard();
            markEntered(entry.target());
        } catch (IllegalStateException e) {
            // A router without a default target leads nowhere yet. Each target is entered before its first statement.
        }
    }

    /** Tells whether this fence makes another one needless, which has the same lease and names no further resource. */
    boolean covers(Lease other, List<String> names) {
        return lease == other && resources.containsAll(names);
    }

    /** Tells whether another thread has ended both this fence and the lease's binding to the current thread, which opened it. */
    boolean isAbandoned() {
        return closedElsewhere && leaseWasCurrent && Thread.currentThread() == owner && !Lease.allCurrent().contains(lease);
    }

    /**
     * An expired fence goes on refusing the thread that opened it, but lets it open another.
     * If its job is known to be still running, another lease must not let that job write again.
     */
    boolean mayBeSupersededFor(Lease next) {
        if (expiredAt == Long.MAX_VALUE || Thread.currentThread() != owner) {
            return false;
        }
        return next.name().equals(lease.name()) || !dataSource.drivers().isInShedLockJob();
    }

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
     * Shuts out former holders on a target, through a connection that is in no transaction of the job.
     * If the job can't write there, this does nothing: it may read, and the guard of a writable transaction fails.
     */
    void enter(Connection connection, Target target) throws SQLException {
        if (hasEntered(target)) {
            return;
        }
        Target reached;
        try {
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

    boolean hasChanged(Pool.Member connection) {
        synchronized (used) {
            return used.contains(connection);
        }
    }

    /** After a refusal, the job's clean-up may not have run. */
    void discardConnections() {
        List<Pool.Member> connections;
        synchronized (used) {
            connections = List.copyOf(used);
            used.clear();
        }
        connections.forEach(Pool.Member::discard);
    }

    /** Returns why the scope may run no more statements, or null. It checks the lease's deadline. */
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

    /** Turns the database's refusal into the public error. A stale token ends the lease. */
    FencepostException refused(Refusal refusal, SQLException cause) {
        if (refusal == Refusal.STALE_TOKEN) {
            staleRefusal.compareAndSet(null, cause);
        }
        if (refusal != Refusal.TOKEN_REQUIRED) {
            discardConnections();
        }
        return refused(lease, refusal, cause);
    }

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

    /** Asks the guard on another connection whether the token is stale. If so, the scope has ended afterwards. */
    void askGuard() {
        try {
            dataSource.callGuard(resources, lease.name(), lease.token(), false);
        } catch (SQLException e) {
            Refusal.of(e).ifPresent(refusal -> refused(refusal, e));
        } catch (GuardSetupException | IllegalStateException e) {
            // Without a guard or a route, nobody knows. The caller reports its own error.
        }
    }
}

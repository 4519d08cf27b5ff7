package fencepost.jdbc;

import java.lang.ref.WeakReference;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientException;
import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;

/**
 * Tracks the physical connections of the application's pool. A refused job can't undo its session settings or release
 * its locks, so its connections must be discarded, even if it has already returned them to the pool.
 *
 * <p>A {@link Member} is one physical connection, and a {@link Loan} is one checkout of it. A <i>handle</i> is the
 * wrapper that the pool returns for a checkout. Some handles are <i>lazy proxies</i>, which get a physical connection
 * only when they are first used.
 *
 * <p>A <i>discarded</i> connection must not be used again, and is closed in one of two ways. If it is idle and the pool
 * is HikariCP, the pool is asked to <i>evict</i> it. Otherwise this class <i>aborts</i> the connection, and the pool
 * may still hand out the dead connection later.
 */
final class Pool {
    /** How many connections {@link #borrow} tries before it fails. */
    private static final int MAX_CHECKOUTS = 1000;

    private final DataSource source;
    private final Drivers drivers = new Drivers();
    private final Map<Connection, Member> members = Collections.synchronizedMap(new WeakHashMap<>());
    /** An upper bound on the number of connections that this class has aborted, and that are still idle in the pool. */
    private final AtomicInteger abortedIdle = new AtomicInteger();

    Pool(DataSource source) {
        this.source = source;
    }

    Drivers drivers() {
        return drivers;
    }

    /**
     * Borrows a connection, and skips those that have been discarded. A lazy proxy can be checked for that only once it
     * has connected. If {@code connectNow} is true, this makes it connect.
     */
    Loan borrow(SqlCall<Connection> checkout, boolean connectNow) throws SQLException {
        for (int attempt = 0; attempt < MAX_CHECKOUTS; attempt++) {
            Loan loan;
            try {
                loan = new Loan(checkout.call());
                if (connectNow) {
                    loan.connect();
                }
            } catch (SQLException e) {
                // A router that selects a schema uses the connection during the checkout. So the checkout itself fails
                // if it gets a connection that this class has aborted. Throw if that can't be the cause: the error is
                // transient (such as a timeout), or is no connection failure, or no aborted connection is left in the
                // pool. Otherwise retry.
                if (e instanceof SQLTransientException || !SqlErrors.isConnectionFailure(e) || !countOffAborted()) {
                    throw e;
                }
                continue;
            }
            if (!loan.isDiscarded()) {
                return loan;
            }
            countOffAborted();
            loan.close();
        }
        // SQLSTATE 08003 means "connection does not exist".
        throw new SQLException("the data source keeps returning a connection that the fence has closed after a refusal: "
                + "use a pool that validates its connections", "08003");
    }

    /** Decrements {@link #abortedIdle}. It returns false if the count was already zero. */
    private boolean countOffAborted() {
        return abortedIdle.getAndUpdate(count -> Math.max(0, count - 1)) > 0;
    }

    /** Closes a connection without a commit. */
    static void abort(Connection connection) {
        try {
            connection.abort(Runnable::run);
        } catch (SQLException e) {
            // It is closed already.
        }
    }

    /**
     * The state of one physical connection, across all its checkouts. Its monitor guards the fields that are not
     * volatile.
     */
    final class Member {
        private final WeakReference<Connection> physical;
        /** The number of checkouts that have not been returned yet. */
        private int loans;
        private boolean discarded;
        private boolean closed;
        /** The handle that was last returned, if the pool can evict the connection by that handle. Otherwise it is null. */
        private Connection evictable;
        /** The connection's URL without its options, or null until {@link Loan#address} has read it. */
        private volatile String address;

        private Member(Connection physical) {
            this.physical = new WeakReference<>(physical);
        }

        /** Closes the connection now if it is idle, and otherwise when it is returned. */
        void discard() {
            synchronized (this) {
                discarded = true;
            }
            closeIfDue();
        }

        /**
         * Closes the connection if it is discarded and not on loan. The pool evicts it if it can; otherwise this aborts
         * it.
         */
        private void closeIfDue() {
            Connection handle;
            synchronized (this) {
                if (!discarded || closed || loans > 0) {
                    return;
                }
                closed = true;
                handle = evictable;
            }
            Connection connection = physical.get();
            // If the connection still exists, try to evict it. Abort it if there is no handle for that, or the eviction
            // fails.
            if (connection != null && (handle == null || !tryEvict(handle))) {
                abortedIdle.incrementAndGet();
                abort(connection);
            }
        }

        private boolean tryEvict(Connection handle) {
            try {
                drivers.evict(source, handle);
                return true;
            } catch (ReflectiveOperationException e) {
                return false;
            }
        }

        private synchronized boolean isDiscarded() {
            return discarded;
        }

        private synchronized void lend() {
            loans++;
        }

        /**
         * Records the return of a loan whose handle is closed. If the connection was discarded meanwhile, this closes
         * it.
         */
        private void takeBack(Connection handle, boolean aborted) {
            synchronized (this) {
                loans--;
                evictable = drivers.canEvict(source, handle) ? handle : null;
                closed |= aborted;
            }
            closeIfDue();
        }
    }

    /** One checkout of a connection. Its handle is what the pool returned, usually a wrapper of the physical connection. */
    final class Loan implements AutoCloseable {
        private final Connection handle;
        private final AtomicBoolean closed = new AtomicBoolean();
        private Connection physical;
        /** The physical connection's state. It is null until {@link #identify} has run. */
        private volatile Member member;

        private Loan(Connection handle) {
            this.handle = handle;
            // peek returns null if it can't reach the physical connection without making a lazy proxy connect.
            this.physical = drivers.peek(handle);
            if (physical != null) {
                identify();
            }
        }

        Connection handle() {
            return handle;
        }

        /** Makes a lazy proxy connect. Unlike identify, this reports a failure. */
        private void connect() throws SQLException {
            try {
                if (member == null) {
                    handle.getMetaData();
                    identify();
                }
            } catch (SQLException | RuntimeException e) {
                close();
                throw e;
            }
        }

        /**
         * Finds the physical connection, and returns its state. This makes a lazy proxy connect, so call it only once
         * the application needs the database.
         */
        Member identify() {
            if (member == null) {
                physical = physical == null ? drivers.physical(handle) : physical;
                member = members.computeIfAbsent(physical, Member::new);
                member.lend();
            }
            return member;
        }

        /** Returns the connection's address. It is cached, because MariaDB's driver reads its jar in every call of getURL. */
        String address() throws SQLException {
            identify();
            if (member.address == null) {
                member.address = Target.addressOf(handle);
            }
            return member.address;
        }

        Connection physical() {
            identify();
            return physical;
        }

        private boolean isDiscarded() {
            return member != null && member.isDiscarded();
        }

        boolean isClosed() {
            return closed.get();
        }

        /** Keeps the pool from reusing the connection. */
        void discard() {
            if (!isClosed()) {
                identify().discard();
            }
        }

        /** Terminates the database session immediately, and returns the closed connection to the pool. */
        void destroy() {
            discard();
            try {
                close();
            } catch (SQLException e) {
                // The caller reports why the session had to end.
            }
        }

        @Override
        public void close() throws SQLException {
            if (closed.getAndSet(true)) {
                return;
            }
            boolean discarded = isDiscarded();
            try {
                if (discarded) {
                    abort(physical);
                    // Make the pool notice that the connection is dead.
                    drivers.reportAborted(handle);
                }
                handle.close();
            } catch (SQLException e) {
                if (!discarded) {
                    throw e;
                }
            } finally {
                if (member != null) {
                    member.takeBack(handle, discarded);
                }
            }
        }
    }
}

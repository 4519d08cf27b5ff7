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

/** Follows a pool's physical connections, so that those of a refused job can be discarded even after their return. */
final class Pool {
    private static final int MAX_CHECKOUTS = 1000;

    private final DataSource source;
    private final Drivers drivers = new Drivers();
    private final Map<Connection, Member> members = Collections.synchronizedMap(new WeakHashMap<>());
    /** At most so many aborted connections still lie in the pool. */
    private final AtomicInteger abortedIdle = new AtomicInteger();

    Pool(DataSource source) {
        this.source = source;
    }

    Drivers drivers() {
        return drivers;
    }

    /** Borrows a connection that has not been discarded. Behind a lazy proxy, that is known only with connectNow. */
    Loan borrow(SqlCall<Connection> checkout, boolean connectNow) throws SQLException {
        for (int attempt = 0; attempt < MAX_CHECKOUTS; attempt++) {
            Loan loan;
            try {
                loan = new Loan(checkout.call());
                if (connectNow) {
                    loan.connect();
                }
            } catch (SQLException e) {
                // A router that selects a schema uses the connection before we see it.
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
        throw new SQLException("the data source keeps returning a connection that the fence has closed after a refusal: "
                + "use a pool that validates its connections", "08003");
    }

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

    /** A physical connection. Its monitor guards the fields that are not volatile. */
    final class Member {
        private final WeakReference<Connection> physical;
        private int loans;
        private boolean discarded;
        private boolean closed;
        /** The last handle that was returned, if the pool can evict by it. */
        private Connection evictable;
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

        /** Ends a loan whose handle is closed, and catches up with a discard that came during the closing. */
        private void takeBack(Connection handle, boolean aborted) {
            synchronized (this) {
                loans--;
                evictable = drivers.canEvict(source, handle) ? handle : null;
                closed |= aborted;
            }
            closeIfDue();
        }
    }

    /** One checkout. */
    final class Loan implements AutoCloseable {
        private final Connection handle;
        private final AtomicBoolean closed = new AtomicBoolean();
        private Connection physical;
        private volatile Member member;

        private Loan(Connection handle) {
            this.handle = handle;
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

        /** Finds the physical connection. This makes a lazy proxy connect, so it must wait until the program needs the database. */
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

        /** Ends the session at once. */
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

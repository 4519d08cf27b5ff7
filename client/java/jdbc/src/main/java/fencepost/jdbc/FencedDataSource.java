package fencepost.jdbc;

import fencepost.client.Lease;
import java.io.PrintWriter;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.logging.Logger;
import java.util.stream.Stream;
import javax.sql.DataSource;

/**
 * A data source whose transactions call the SQL guard while their thread is inside a {@link Fence}.
 * The database then refuses a holder that has been replaced. It works with PostgreSQL, MySQL and MariaDB.
 *
 * <p>Wrap your pool once, and give the wrapper to your ORM. Work outside a fence passes through unchanged.
 *
 * <pre>{@code
 * FencedDataSource dataSource = new FencedDataSource(pool);
 *
 * fencepost.lease("payroll").run(lease -> {
 *     try (Fence fence = dataSource.fence(lease, "orders")) {
 *         runPayroll(); // any number of transactions
 *     }
 * });
 * }</pre>
 *
 * <p>A refused statement throws an {@link java.sql.SQLNonTransientException}. Its cause is a {@link StaleTokenException},
 * another {@link fencepost.client.LeaseLostException}, a {@link GuardSetupException}, or an {@link IllegalStateException}
 * for a mistake in the program. The transaction is rolled back, and can't commit even if the exception is swallowed.
 *
 * <p>Work on the driver's own objects, such as a COPY through {@code unwrap}, is fenced only with auto-commit off,
 * and only if you commit through this data source's connection.
 */
public final class FencedDataSource implements DataSource, AutoCloseable {
    private final DataSource pool;
    /**
     * Borrows from {@link #pool}, and keeps the connections that a refused job has left in an unknown state from being
     * reused.
     */
    private final Pool connections;
    /** Counts the transactions that each thread has open on this data source. */
    private final ThreadLocal<AtomicInteger> openTransactions = ThreadLocal.withInitial(AtomicInteger::new);

    /** Wraps a pool. This opens no connection. */
    public FencedDataSource(DataSource pool) {
        this.pool = Objects.requireNonNull(pool, "pool");
        this.connections = new Pool(pool);
    }

    /**
     * Shuts out the lease's former holders, and fences the current thread's transactions until the result is closed.
     * It waits for the open transactions of former holders, so the job sees all that they have committed.
     * If the pool routes to several databases or schemas, the same happens on each one before the job's first statement there.
     *
     * <p>Fences may nest, and the guard of each one applies. Inside a fence of the same lease that already has these resources,
     * a new one adds nothing, and may be opened in a transaction.
     *
     * @param resources the names under which the database remembers the highest token; without any, {@code lease:NAME}
     * @throws StaleTokenException if a newer holder has taken over
     * @throws GuardSetupException if the guard is not installed, or a resource belongs to another lease
     * @throws IllegalArgumentException if the lease has slots, or the name of a resource is empty
     * @throws IllegalStateException if this thread has an open transaction on this data source
     * @throws SQLException if the database fails
     */
    public Fence fence(Lease lease, String... resources) throws SQLException {
        List<String> names = Stream.of(resources).sorted().distinct().toList();
        if (names.contains("")) {
            throw new IllegalArgumentException("the name of a resource is empty");
        }
        if (lease.slots() > 1) {
            throw new IllegalArgumentException(
                    "lease " + lease.name() + " has slots, whose holders would refuse each other: use an exclusive lease");
        }
        // Check the fences that this thread already has on this data source.
        for (Fence outer : Scopes.current().on(this)) {
            // Skip a leftover fence that the new one replaces: another thread has closed it after its lease ended.
            if (outer.mayBeSupersededFor(lease)) {
                continue;
            }
            // This is the reason why the outer fence allows no more statements, or null if it still does.
            RuntimeException ended = outer.ended();
            if (ended != null) {
                outer.discardConnections();
                throw ended;
            }
            if (outer.covers(lease, names)) {
                // The outer fence suffices. The new one is not added to the thread's scopes, so closing it changes
                // nothing.
                return new Fence(this, lease, names);
            }
        }
        if (openTransactions.get().get() > 0) {
            throw new IllegalStateException("lease " + lease.name() + " can't be fenced inside a transaction: open the fence first");
        }
        lease.check();
        Fence fence = new Fence(this, lease, names.isEmpty() ? List.of("lease:" + lease.name()) : names);
        open(fence, lease);
        // Add the fence to this thread's scopes, so that it applies to the thread's transactions.
        Scopes.current().with(fence).install();
        return fence;
    }

    /**
     * Shuts out former holders. If that fails because of a refusal or a lost lease, it throws that instead of the SQL
     * error.
     */
    private static void open(Fence fence, Lease lease) throws SQLException {
        try {
            fence.open();
        } catch (SQLException e) {
            Optional<Refusal> refusal = Refusal.of(e);
            if (refusal.isPresent()) {
                throw Fence.refused(lease, refusal.get(), e);
            }
            lease.check();
            throw e;
        }
    }

    /**
     * Lets {@link #fence} overlook the transactions that this thread has open. It is for a framework that has suspended them.
     * They still can't be used inside the new fence.
     *
     * @return an action that makes those transactions count again; run it on this thread
     */
    public Runnable suspendTransactions() {
        AtomicInteger suspended = openTransactions.get();
        openTransactions.remove();
        return () -> openTransactions.set(suspended);
    }

    /**
     * Runs work outside all enclosing fences, on every data source. Use it between transactions, for statements that can't
     * run in one, such as {@code VACUUM}, or DDL in MySQL. A former holder can run them, too.
     * A task that the work wraps with {@link Lease#wrap(Runnable)} is unfenced only until this method returns.
     *
     * @throws Exception what the work throws
     */
    public static <T> T unfenced(Callable<T> work) throws Exception {
        Scopes.UnfencedCall call = Scopes.UnfencedCall.begin();
        try {
            return work.call();
        } finally {
            call.end();
        }
    }

    /** Like {@link #unfenced}, for work that throws no checked exception. */
    public static <T> T callUnfenced(Supplier<T> work) {
        Scopes.UnfencedCall call = Scopes.UnfencedCall.begin();
        try {
            return work.get();
        } finally {
            call.end();
        }
    }

    /** Like {@link #callUnfenced}, for work without a result. */
    public static void runUnfenced(Runnable work) {
        callUnfenced(() -> {
            work.run();
            return null;
        });
    }

    /**
     * Checks that the guard is installed, and that this user may call it. It changes nothing. Call it when your program starts.
     *
     * @throws GuardSetupException if not; the message has the command that installs the guard
     * @throws SQLException if the database fails
     */
    public void checkGuard() throws SQLException {
        // The lease name "check" and the token 1 are dummies. The resource has a unique name, so the call waits for no
        // other transaction. It is rolled back.
        callGuard(List.of("check:" + UUID.randomUUID()), "check", 1, false);
    }

    @Override
    public Connection getConnection() throws SQLException {
        return checkOut(pool::getConnection);
    }

    @Override
    public Connection getConnection(String username, String password) throws SQLException {
        return checkOut(() -> pool.getConnection(username, password));
    }

    /**
     * Gets a connection from the pool, and wraps it in the fence's proxy. It throws if one of the thread's fences has
     * ended.
     */
    private Connection checkOut(SqlCall<Connection> checkout) throws SQLException {
        List<Fence> fences = Scopes.current().on(this);
        Scopes.check(fences);
        try {
            // false: if the pool returns a proxy that connects only on first use, don't make it connect yet.
            return new FencedConnection(new Session(this, connections.borrow(checkout, false), fences)).proxy();
        } catch (SQLException e) {
            // The loss of a lease interrupts a wait for the pool. In that case, report the loss instead of the pool's
            // error.
            Scopes.check(fences);
            throw e;
        }
    }

    /** Borrows a connection for the fence's own statements. A proxy that would connect only on first use connects now. */
    Pool.Loan borrow() throws SQLException {
        return connections.borrow(pool::getConnection, true);
    }

    /**
     * Calls the guard in a transaction of its own, on a borrowed connection. It rolls back unless {@code commit} is
     * true.
     */
    Guard.Entry callGuard(List<String> resources, String lease, long token, boolean commit) throws SQLException {
        try (Pool.Loan loan = borrow()) {
            // The empty string keeps the connection's own search path.
            return Guard.enter(loan.handle(), "", resources, lease, token, commit);
        }
    }

    Drivers drivers() {
        return connections.drivers();
    }

    /** Returns the count of the transactions that the current thread has begun, and that have not ended. */
    AtomicInteger openTransactions() {
        return openTransactions.get();
    }

    /**
     * Closes the pool, if it can be closed.
     *
     * @throws SQLException if that fails
     */
    @Override
    public void close() throws SQLException {
        if (!(pool instanceof AutoCloseable closeable)) {
            return;
        }
        try {
            closeable.close();
        } catch (SQLException | RuntimeException e) {
            throw e;
        } catch (Exception e) {
            throw new SQLException("closing the pool failed", e);
        }
    }

    @Override
    public <T> T unwrap(Class<T> type) throws SQLException {
        if (type.isInstance(this)) {
            return type.cast(this);
        }
        return type.isInstance(pool) ? type.cast(pool) : pool.unwrap(type);
    }

    @Override
    public boolean isWrapperFor(Class<?> type) throws SQLException {
        return type.isInstance(this) || type.isInstance(pool) || pool.isWrapperFor(type);
    }

    @Override
    public PrintWriter getLogWriter() throws SQLException {
        return pool.getLogWriter();
    }

    @Override
    public void setLogWriter(PrintWriter out) throws SQLException {
        pool.setLogWriter(out);
    }

    @Override
    public int getLoginTimeout() throws SQLException {
        return pool.getLoginTimeout();
    }

    @Override
    public void setLoginTimeout(int seconds) throws SQLException {
        pool.setLoginTimeout(seconds);
    }

    @Override
    public Logger getParentLogger() throws SQLFeatureNotSupportedException {
        return pool.getParentLogger();
    }
}

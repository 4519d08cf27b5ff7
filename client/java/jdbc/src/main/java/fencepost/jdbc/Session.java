package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import java.util.stream.Stream;

/** A connection from its checkout to its return. It knows where transactions begin and end, and which fences apply to them. */
final class Session {
    private final FencedDataSource dataSource;
    private final Connection driver;
    private final List<Fence> checkoutFences;
    private boolean readOnly;
    /** The program has one of the driver's own objects, through which it can begin a transaction and write unseen. */
    private boolean exposed;
    /** The open transaction, if it is fenced. */
    private Transaction transaction;
    /** The count that includes the open transaction, fenced or not. It is null between transactions. */
    private final AtomicReference<AtomicInteger> countedIn = new AtomicReference<>();

    Session(FencedDataSource dataSource, Connection driver, List<Fence> checkoutFences) {
        this.dataSource = dataSource;
        this.driver = driver;
        this.checkoutFences = checkoutFences;
    }

    Connection driver() {
        return driver;
    }

    /** Returns the fences of the current thread, and those in which the connection was checked out. */
    private List<Fence> fences() {
        Scopes scopes = Scopes.current();
        List<Fence> own = scopes.on(dataSource);
        if (scopes.unfenced() || own.containsAll(checkoutFences)) {
            return own;
        }
        return Stream.concat(checkoutFences.stream(), own.stream()).distinct().toList();
    }

    private boolean isFenced() {
        return !fences().isEmpty();
    }

    /** In PostgreSQL, a Blob or Clob writes to the database without a statement. */
    void exposeLargeObject() {
        List<Fence> fences = fences();
        if (fences.isEmpty() || dialect(fences) == Dialect.POSTGRES) {
            markExposed();
        }
    }

    /** Notes that the program has got one of the driver's own objects. */
    void markExposed() {
        exposed = true;
        if (transaction != null) {
            transaction.markExposed();
        }
    }

    /** Makes sure that a transaction which the program may have begun unseen ends like any fenced one. */
    private void adoptUnseenTransaction() throws SQLException {
        if (exposed && !isOpen() && isFenced() && !driver.isClosed() && !driver.getAutoCommit()) {
            begin(fences());
        }
    }

    /** Refuses JDBC's forms of USE in MariaDB and MySQL. A driver that ignores the call has no current name. */
    void requireSameDatabase(SqlCall<String> currentName, String name) throws SQLException {
        List<Fence> fences = transaction == null ? fences() : transaction.fences();
        if (fences.isEmpty() || dialect(fences) == Dialect.POSTGRES) {
            return;
        }
        String current = currentName.call();
        if (current != null && !current.equals(name)) {
            throw SqlErrors.misuse("a change of the database can't be fenced, because each database has its own guard: "
                    + "write database.table, or fence a data source for " + name);
        }
    }

    /** Tells whether the next statement gets a transaction of its own, which the program knows nothing of. */
    boolean wrapsNextStatement() throws SQLException {
        return isFenced() && driver.getAutoCommit();
    }

    /** Runs a call that reads, writes or sets a savepoint. The texts are its SQL, if it has any. */
    <T> T execute(List<String> texts, SqlCall<T> statement) throws SQLException {
        return execute(texts, dialect -> Effect.of(texts, dialect), statement);
    }

    /** Runs a call that the driver may turn into a statement, which a retry of the guard would roll back. */
    <T> T configure(SqlCall<T> call) throws SQLException {
        return fences().isEmpty() ? call.call() : execute(List.of(), dialect -> Effect.CONFIGURES, call);
    }

    private <T> T execute(List<String> texts, Function<Dialect, Effect> effect, SqlCall<T> statement) throws SQLException {
        List<Fence> fences = fences();
        if (!isOpen()) {
            Scopes.check(fences);
            if (driver.getAutoCommit()) {
                return fences.isEmpty() ? statement.call() : executeAlone(fences, texts, effect.apply(dialect(fences)), statement);
            }
            begin(fences);
        }
        requireBegunInside(fences);
        if (transaction == null) {
            return statement.call();
        }
        return transaction.execute(texts, effect.apply(dialect(transaction.fences())), statement);
    }

    private static Dialect dialect(List<Fence> fences) {
        return fences.get(0).guard().dialect();
    }

    private void begin(List<Fence> fences) {
        AtomicInteger count = dataSource.openTransactions();
        count.incrementAndGet();
        countedIn.set(count);
        transaction = fences.isEmpty() ? null : new Transaction(driver, fences, readOnly);
        if (exposed && transaction != null) {
            transaction.markExposed();
        }
    }

    private void end() {
        uncount();
        transaction = null;
    }

    private void uncount() {
        AtomicInteger count = countedIn.getAndSet(null);
        if (count != null) {
            count.decrementAndGet();
        }
    }

    private boolean isOpen() {
        return countedIn.get() != null;
    }

    private void requireBegunInside(List<Fence> fences) throws SQLException {
        List<Fence> guarded = transaction == null ? List.of() : transaction.fences();
        if (!guarded.containsAll(fences)) {
            throw SqlErrors.misuse("this transaction began outside the fence, so it can't go on inside: open the fence first");
        }
    }

    /** Gives a statement in auto-commit mode a transaction with the guard. */
    private <T> T executeAlone(List<Fence> fences, List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        if (effect.precedesGuard()) {
            return statement.call(); // in MySQL, it configures the next transaction
        }
        Transaction alone = new Transaction(driver, fences, readOnly);
        try {
            driver.setAutoCommit(false);
        } catch (SQLException e) {
            throw alone.explain(e);
        }
        try {
            T result = alone.execute(texts, effect, statement);
            alone.commit();
            return result;
        } catch (SQLException e) {
            throw alone.abort(SqlErrors.isActiveTransaction(e) ? adviseUnfenced(e) : e);
        } catch (RuntimeException | Error e) {
            alone.abort(new SQLException(e)); // or the return to auto-commit would commit it
            throw e;
        } finally {
            restoreAutoCommit();
        }
    }

    private static SQLException adviseUnfenced(SQLException cause) {
        return new SQLException(cause.getMessage() + ": run it in FencedDataSource.unfenced", cause.getSQLState(), cause);
    }

    private void restoreAutoCommit() {
        try {
            driver.setAutoCommit(true);
        } catch (SQLException e) {
            // The session is gone, and its next use says so. The statement's outcome is known, and must not be hidden.
        }
    }

    /** Returns the error for the program, after any other call of the driver has failed. */
    SQLException explain(SQLException error) {
        return transaction == null ? error : transaction.explain(error);
    }

    void commit() throws SQLException {
        adoptUnseenTransaction();
        if (isOpen()) {
            requireBegunInside(fences());
        }
        try {
            if (transaction == null) {
                driver.commit();
            } else {
                transaction.commit();
            }
        } finally {
            end();
        }
    }

    void rollback() throws SQLException {
        try {
            if (transaction == null) {
                driver.rollback();
            } else {
                transaction.rollback();
            }
        } finally {
            end();
        }
    }

    void setAutoCommit(boolean autoCommit) throws SQLException {
        if (autoCommit) {
            adoptUnseenTransaction();
        }
        if (autoCommit && isOpen()) { // JDBC commits the open transaction
            if (transaction != null || isFenced()) {
                commit();
            }
            end();
        }
        driver.setAutoCommit(autoCommit);
    }

    void setReadOnly(boolean readOnly) throws SQLException {
        driver.setReadOnly(readOnly);
        this.readOnly = readOnly;
    }

    /** Rolls a fenced transaction back, since some pools would commit it. */
    void close() throws SQLException {
        try {
            adoptUnseenTransaction();
            if (transaction != null) {
                transaction.rollback();
            }
        } finally {
            end();
            driver.close();
        }
    }

    /** Ends the session by force. Another thread may do so, and the database rolls back. */
    void abort(SqlCall<?> abort) throws SQLException {
        abort.call();
        uncount();
    }
}

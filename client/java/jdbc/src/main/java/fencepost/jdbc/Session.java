package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Stream;

/**
 * The state of one connection from its checkout to its return to the pool. The JDBC proxies send their calls here. It
 * tracks where transactions begin and end, and which fences apply, and creates a {@link Transaction} for each fenced
 * one.
 */
final class Session {
    private final FencedDataSource dataSource;
    /**
     * This checkout of the pool's connection. Its {@code identify()} finds the physical connection behind the pool's
     * wrapper.
     */
    private final Pool.Loan loan;
    /** The connection as the pool has returned it, without the fence's proxy. */
    private final Connection driver;
    /**
     * Lets only one statement run at a time. Drivers allow threads to share a connection, and one thread's statement
     * must not join the transaction that the fence has wrapped around another thread's auto-commit statement.
     */
    private final ReentrantLock executing = new ReentrantLock();
    /** The latest auto-commit statement's warnings, which the fence's own commit would erase in MySQL. */
    private final Warnings warnings = new Warnings();
    /** The transaction that the fence has wrapped around the running auto-commit statement, or null if there is none. */
    private Transaction wrapping;
    /**
     * The fences that were open when the connection was checked out. They apply on whichever thread uses it, except
     * inside {@link FencedDataSource#unfenced}.
     */
    private final List<Fence> checkoutFences;
    private boolean readOnly;
    /**
     * True once the application has one of the driver's own objects, through which it can begin a transaction and write
     * without this class seeing it.
     */
    private boolean exposed;
    /** The open transaction if it is fenced, and otherwise null. */
    private Transaction transaction;
    /**
     * Each thread has a counter of its open transactions, so that it can't open a fence inside one. While this
     * connection has a transaction, fenced or not, this holds the counter of the thread that began it. Between
     * transactions it holds null.
     */
    private final AtomicReference<AtomicInteger> countedIn = new AtomicReference<>();

    Session(FencedDataSource dataSource, Pool.Loan loan, List<Fence> checkoutFences) {
        this.dataSource = dataSource;
        this.loan = loan;
        this.driver = loan.handle();
        this.checkoutFences = checkoutFences;
    }

    Connection driver() {
        return driver;
    }

    Warnings warnings() {
        return warnings;
    }

    /** Records that the application uses the physical connection, so that {@link Pool} tracks it from now on. */
    void markUsed() {
        if (!loan.isClosed()) {
            loan.identify();
        }
    }

    /**
     * Records in the current fences that their jobs may leave settings or locks on the connection. If such a job is
     * refused later, the connection is closed instead of being reused.
     */
    void markChanged() {
        if (!loan.isClosed()) {
            fences().forEach(fence -> fence.markUsed(loan.identify()));
        }
    }

    /** Returns the fences of the current thread, and those in which the connection was checked out. */
    private List<Fence> fences() {
        Scopes scopes = Scopes.current();
        List<Fence> own = scopes.on(dataSource);
        // The checkout's fences are left out inside FencedDataSource.unfenced, and needn't be added if the thread has
        // them.
        if (scopes.unfenced() || own.containsAll(checkoutFences)) {
            return own;
        }
        return Stream.concat(checkoutFences.stream(), own.stream()).distinct().toList();
    }

    private boolean isFenced() {
        return !fences().isEmpty();
    }

    /**
     * Records that the application uses a Blob or Clob. In PostgreSQL, these write to the database without a statement,
     * so the connection counts as exposed. Outside a fence the dialect is unknown, so this assumes PostgreSQL.
     */
    void exposeLargeObject() throws SQLException {
        List<Fence> fences = fences();
        if (fences.isEmpty() || dialect(fences) == Dialect.POSTGRES) {
            markExposed();
        }
    }

    /** Records that the application has obtained one of the driver's own objects. */
    void markExposed() throws SQLException {
        markUsed();
        List<Fence> fences = fences();
        // The application can read through that object without any statement that we see, so shut out former holders
        // now. Do so only for the first such object, between transactions, inside a fence, on a connection that is
        // still checked out, and while no fence has ended.
        if (!exposed && !isOpen() && !fences.isEmpty() && !loan.isClosed() && fences.stream().allMatch(fence -> fence.ended() == null)) {
            new Transaction(loan, fences, readOnly).takeOverEarly();
        }
        exposed = true;
        if (transaction != null) {
            transaction.markExposed();
        }
    }

    /**
     * The application may have begun a transaction through the driver's own objects, without this class seeing it. This
     * treats such a transaction as open, so that it commits or rolls back like any fenced one.
     */
    private void adoptUnseenTransaction() throws SQLException {
        if (exposed && !isOpen() && isFenced() && !driver.isClosed() && !driver.getAutoCommit()) {
            begin(fences());
        }
    }

    /**
     * Refuses a setCatalog or setSchema that would change the database inside a fence, in MariaDB and MySQL. {@code
     * currentName} returns null if the driver ignores that call, which is then allowed.
     */
    void requireSameDatabase(SqlCall<String> currentName, String name) throws SQLException {
        List<Fence> fences = transaction == null ? fences() : transaction.fences();
        if (fences.isEmpty() || dialect(fences) == Dialect.POSTGRES) {
            return;
        }
        String current = currentName.call();
        // Refuse only if both the driver and the server say that the name is not that of the current database.
        if (current != null && !current.equals(name) && !isCurrentDatabase(name)) {
            throw SqlErrors.misuse("a change of the database can't be fenced, because each database has its own guard: "
                    + "write database.table, or fence a data source for " + name);
        }
    }

    /**
     * Reports whether MariaDB or MySQL is using the named database. It asks the server, because a driver may miss a
     * USE, or may report "def" as the name of every catalog.
     */
    private boolean isCurrentDatabase(String name) throws SQLException {
        try {
            return name != null && name.equals(new ServerState(driver, Dialect.MYSQL).value("SELECT DATABASE() LIMIT 1"));
        } catch (SQLException e) {
            throw explain(e);
        }
    }

    /** Reports whether the running statement is an auto-commit statement that the fence has wrapped in a transaction. */
    boolean isWrapping() {
        return wrapping != null;
    }

    boolean isWrappingInMySql() {
        return wrapping != null && wrapping.dialect() != Dialect.POSTGRES;
    }

    /**
     * Runs a statement so that PostgreSQL's driver can prepare it again if its table has changed, as in auto-commit
     * mode.
     */
    <T> T withReprepare(SqlCall<T> statement) throws SQLException {
        return dataSource.drivers().withReprepare(loan.physical(), statement);
    }

    /** Runs a call that reads, writes or sets a savepoint. The texts are its SQL, if it has any. */
    <T> T execute(List<String> texts, SqlCall<T> statement) throws SQLException {
        return execute(texts, false, statement);
    }

    /**
     * Runs a call that changes a setting, such as setSchema. The driver may send it as a statement, which a retry of
     * the guard would roll back, so inside a fence it is tracked like a statement.
     */
    <T> T configure(SqlCall<T> call) throws SQLException {
        markChanged();
        return fences().isEmpty() ? call.call() : execute(List.of(), true, call);
    }

    /** Runs a call while no other thread does. {@code configures} is true if the call only changes a setting. */
    private <T> T execute(List<String> texts, boolean configures, SqlCall<T> statement) throws SQLException {
        executing.lock();
        try {
            markUsed();
            warnings.forget();
            return executeInTurn(texts, configures, statement);
        } finally {
            executing.unlock();
        }
    }

    /** Runs the call, and first begins a transaction if it needs one. The caller holds {@link #executing}. */
    private <T> T executeInTurn(List<String> texts, boolean configures, SqlCall<T> statement) throws SQLException {
        List<Fence> fences = fences();
        for (String text : texts) {
            if (!fences.isEmpty() && SessionText.changesSession(text, dialect(fences))) {
                markChanged();
            }
        }
        if (!isOpen()) {
            Scopes.check(fences);
            if (driver.getAutoCommit()) {
                return fences.isEmpty() ? statement.call() : executeAlone(fences, texts, effectOf(texts, configures, fences), statement);
            }
            begin(fences);
        }
        requireBegunInside(fences);
        if (transaction == null) {
            return statement.call();
        }
        return transaction.execute(texts, effectOf(texts, configures, transaction.fences()), statement);
    }

    /** Returns what the call does to its transaction. A USE of the current database changes nothing, so it is allowed. */
    private Effect effectOf(List<String> texts, boolean configures, List<Fence> fences) throws SQLException {
        Effect effect = configures ? Effect.CONFIGURES : Effect.of(texts, dialect(fences));
        // In MySQL, Effect classifies every USE as ENDS, which the fence refuses. usedDatabase is null for any other
        // SQL.
        return effect == Effect.ENDS && isCurrentDatabase(MySqlText.usedDatabase(texts)) ? Effect.KEEPS : effect;
    }

    private Dialect dialect(List<Fence> fences) throws SQLException {
        return fences.get(0).guard(driver).dialect();
    }

    private void begin(List<Fence> fences) throws SQLException {
        transaction = fences.isEmpty() ? null : new Transaction(loan, fences, readOnly);
        AtomicInteger count = dataSource.openTransactions();
        count.incrementAndGet();
        countedIn.set(count);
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

    /** Reports whether a transaction is open, fenced or not. */
    private boolean isOpen() {
        return countedIn.get() != null;
    }

    /** Throws unless the open transaction began inside all of these fences. */
    private void requireBegunInside(List<Fence> fences) throws SQLException {
        List<Fence> guarded = transaction == null ? List.of() : transaction.fences();
        if (!guarded.containsAll(fences)) {
            throw SqlErrors.misuse("this transaction began outside the fence, so it can't go on inside: open the fence first");
        }
    }

    /** Runs a statement in auto-commit mode, normally in a transaction of its own that calls the guard. */
    private <T> T executeAlone(List<Fence> fences, List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        // In PostgreSQL, a statement such as LOCK or SAVEPOINT does nothing in auto-commit mode. A transaction would
        // change that, so send it as it is.
        if (dialect(fences) == Dialect.POSTGRES && PostgresText.needsTransaction(texts)) {
            return statement.call();
        }
        Transaction alone = new Transaction(loan, fences, readOnly);
        // SET TRANSACTION and setSchema only change settings, and run without the guard.
        if (effect.precedesGuard()) {
            if (dialect(fences) != Dialect.POSTGRES) {
                // In MySQL, the statement configures the next transaction, which must be the job's. Shutting out former
                // holders takes a transaction too, so do that first.
                alone.takeOverEarly();
            }
            return statement.call();
        }
        wrapping = alone;
        try {
            return new AutoCommit(loan, alone).execute(texts, effect, statement);
        } finally {
            wrapping = null;
        }
    }

    /** Returns the exception for the application after a driver call has failed outside {@link #execute}. */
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

    /** Returns the connection to the pool. It first rolls back a fenced transaction, since some pools would commit it. */
    void close() throws SQLException {
        try {
            adoptUnseenTransaction();
            if (transaction != null) {
                transaction.rollback();
            }
        } finally {
            end();
            loan.close();
        }
    }

    /** Handles Connection.abort, which any thread may call. The database rolls the transaction back. */
    void abort(SqlCall<?> abort) throws SQLException {
        abort.call();
        uncount();
    }
}

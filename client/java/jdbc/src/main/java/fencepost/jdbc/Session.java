package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Stream;

/** A connection from its checkout to its return. It knows where transactions begin and end, and which fences apply to them. */
final class Session {
    private final FencedDataSource dataSource;
    private final Pool.Loan loan;
    private final Connection driver;
    /** Drivers let threads share a connection. One thread's statement must not join the transaction that we put around another's. */
    private final ReentrantLock executing = new ReentrantLock();
    private final Warnings warnings = new Warnings();
    /** The transaction around the running statement, in auto-commit mode. */
    private Transaction wrapping;
    private final List<Fence> checkoutFences;
    private boolean readOnly;
    /** The program has one of the driver's own objects, through which it can begin a transaction and write unseen. */
    private boolean exposed;
    /** The open transaction, if it is fenced. */
    private Transaction transaction;
    /** The count that includes the open transaction, fenced or not. It is null between transactions. */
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

    /** Notes that the program uses the physical connection. */
    void markUsed() {
        if (!loan.isClosed()) {
            loan.identify();
        }
    }

    /** Notes that the current jobs may leave settings or locks on the connection. */
    void markChanged() {
        if (!loan.isClosed()) {
            fences().forEach(fence -> fence.markUsed(loan.identify()));
        }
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
    void exposeLargeObject() throws SQLException {
        List<Fence> fences = fences();
        if (fences.isEmpty() || dialect(fences) == Dialect.POSTGRES) {
            markExposed();
        }
    }

    /** Notes that the program has got one of the driver's own objects. */
    void markExposed() throws SQLException {
        markUsed();
        List<Fence> fences = fences();
        if (!exposed && !isOpen() && !fences.isEmpty() && !loan.isClosed() && fences.stream().allMatch(fence -> fence.ended() == null)) {
            new Transaction(loan, fences, readOnly).takeOverEarly(); // the program can read through that object
        }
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
        if (current != null && !current.equals(name) && !isCurrentDatabase(name)) {
            throw SqlErrors.misuse("a change of the database can't be fenced, because each database has its own guard: "
                    + "write database.table, or fence a data source for " + name);
        }
    }

    /** Asks the server, because a driver may miss a USE, or call every catalog "def". */
    private boolean isCurrentDatabase(String name) throws SQLException {
        try {
            return name != null && name.equals(new ServerState(driver, Dialect.MYSQL).value("SELECT DATABASE() LIMIT 1"));
        } catch (SQLException e) {
            throw explain(e);
        }
    }

    /** Tells whether the running statement has a transaction of its own, which the program knows nothing of. */
    boolean isWrapping() {
        return wrapping != null;
    }

    boolean isWrappingInMySql() {
        return wrapping != null && wrapping.dialect() != Dialect.POSTGRES;
    }

    <T> T withReprepare(SqlCall<T> statement) throws SQLException {
        return dataSource.drivers().withReprepare(loan.physical(), statement);
    }

    /** Runs a call that reads, writes or sets a savepoint. The texts are its SQL, if it has any. */
    <T> T execute(List<String> texts, SqlCall<T> statement) throws SQLException {
        return execute(texts, false, statement);
    }

    /** Runs a call that the driver may turn into a statement, which a retry of the guard would roll back. */
    <T> T configure(SqlCall<T> call) throws SQLException {
        markChanged();
        return fences().isEmpty() ? call.call() : execute(List.of(), true, call);
    }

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

    private Effect effectOf(List<String> texts, boolean configures, List<Fence> fences) throws SQLException {
        Effect effect = configures ? Effect.CONFIGURES : Effect.of(texts, dialect(fences));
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
        if (dialect(fences) == Dialect.POSTGRES && PostgresText.needsTransaction(texts)) {
            return statement.call();
        }
        Transaction alone = new Transaction(loan, fences, readOnly);
        if (effect.precedesGuard()) {
            if (dialect(fences) != Dialect.POSTGRES) {
                alone.takeOverEarly(); // the statement configures the next transaction, which must be the job's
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
            loan.close();
        }
    }

    /** Ends the session by force. Another thread may do so, and the database rolls back. */
    void abort(SqlCall<?> abort) throws SQLException {
        abort.call();
        uncount();
    }
}

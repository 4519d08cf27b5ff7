package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;

/**
 * One database transaction inside one or more fences. Before the job's statements run, this class <i>protects</i> the
 * transaction: it calls the guard or, if the transaction is read-only, makes the database refuse writes. It does so
 * again whenever the database may have begun a new transaction, as MySQL does after a deadlock or a commit in a
 * procedure.
 *
 * <p>After a refusal it rolls back, and later statements and the commit fail. Like a driver's connection, it is not for
 * concurrent use.
 *
 * <p>Two things complicate this. First, former holders must be shut out on each new target, by a call of the guard that
 * is committed separately: the <i>takeover</i>. For that, a PostgreSQL transaction that has only changed settings may
 * be rolled back and <i>replayed</i>. Second, above READ COMMITTED, a transaction's first query takes its
 * <i>snapshot</i>, which fixes the data that it sees. The guard is a query, and so takes the snapshot earlier than the
 * job expects.
 */
final class Transaction {
    /**
     * If the transaction has been idle for longer than this, commit first checks the connection with a ping, because a
     * new holder of the lease may have terminated the session. A new holder always waits longer than this before it
     * does so.
     */
    private static final Duration PAUSE = Duration.ofMillis(10);
    private static final int PING_TIMEOUT_SECONDS = 30;
    /** Matches SQL that may make a read-only transaction writable, which PostgreSQL allows until the snapshot is taken. */
    private static final Pattern MAY_ALLOW_WRITES = Pattern.compile("\\b(write|transaction_read_only)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern MAY_CHANGE_SCHEMA = Pattern.compile("search_path|SCHEMA\\s+'", Pattern.CASE_INSENSITIVE);

    /** The checkout of the connection. Its {@code discard()} keeps the pool from reusing the connection. */
    private final Pool.Loan loan;
    private final Connection driver;
    private final List<Fence> fences;
    private final Dialect dialect;
    private final ServerState server;
    /**
     * The settings that PostgreSQL's transaction has made so far, for a replay. Each is stored as a function of the
     * search path. {@code preamble.end()} records that the transaction has done something else, and can't be replayed
     * any more.
     */
    private final Preamble preamble = new Preamble();
    private boolean readOnly;
    /** True while nothing has run that a rollback would undo, so that the transaction can be restarted. */
    private boolean untouched = true;
    /** True once the transaction has been protected for the first time. */
    private boolean begun;
    /** True if the transaction has been protected, and the database can't have ended it since. */
    private boolean guarded;
    /** True if the application can write, commit and roll back through the driver's own objects. */
    private boolean exposed;
    /**
     * True once PostgreSQL's LOCK needs no more checking by {@link #checkLock}: the job has run its first query, or the
     * transaction has turned out to be at READ COMMITTED.
     */
    private boolean mayLock;
    /** True if the job may have changed PostgreSQL's search path since the target was last checked. */
    private boolean moved;
    /** True if the transaction is to run at REPEATABLE READ in MariaDB or MySQL, whatever the session's level is. */
    private boolean repeatableRead;
    /** The limit on idle time that the guard has imposed, or null. */
    private String idleLimit;
    private long lastUsed = System.nanoTime();
    /** The error for which the transaction was rolled back, or null. Every later statement and the commit fail with it. */
    private SQLException failure;

    Transaction(Pool.Loan loan, List<Fence> fences, boolean readOnly) throws SQLException {
        this.loan = loan;
        this.driver = loan.handle();
        this.fences = fences;
        this.dialect = fences.get(0).guard(driver).dialect();
        this.server = new ServerState(driver, dialect);
        this.readOnly = readOnly;
    }

    List<Fence> fences() {
        return fences;
    }

    Dialect dialect() {
        return dialect;
    }

    void useRepeatableRead() {
        repeatableRead = true;
    }

    void markExposed() {
        exposed = true;
        preamble.end();
        untouched = false;
    }

    /**
     * Protects the transaction if necessary, and then runs one of the job's statements. {@code texts} is the
     * statement's SQL, and {@code effect} says whether it configures the transaction, keeps it open, may end it, or
     * ends it.
     */
    <T> T execute(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        if (failure != null) {
            // This statement is about to be refused, and it may be the one by which the job resets a setting or frees a
            // lock.
            discardIfChanged();
        }
        check();
        if (effect == Effect.ENDS) {
            throw abort(SqlErrors.misuse("a statement that begins or ends a transaction, or that commits implicitly, can't be fenced: "
                    + "use the connection's commit and rollback, or run it in FencedDataSource.unfenced"));
        }
        // Rule out a replay in two cases. One is any database other than PostgreSQL. The other is that nothing has been
        // recorded yet, but a transaction is already running: a router has then sent statements that we haven't seen.
        if (dialect != Dialect.POSTGRES || preamble.isRepeatable() && preamble.isEmpty() && !ServerState.isIdle(loan.physical())) {
            preamble.end();
        }
        // Most statements take the first branch, which protects the transaction. Two kinds run without the guard: SET
        // TRANSACTION (or setSchema), and a MySQL SET that only changes the session. The guard is called before a later
        // statement instead.
        if (!effect.precedesGuard() && (dialect == Dialect.POSTGRES || !MySqlText.configuresSession(texts))) {
            followSchema();
            prepareFor(texts);
        } else if (!begun) {
            takeOverEarly();
            readOnly |= effect == Effect.MAKES_READ_ONLY;
        }
        untouched = false;
        if (begun && dialect == Dialect.POSTGRES) {
            // CONFIGURES includes JDBC's setSchema, which has no SQL text to search.
            moved |= effect == Effect.CONFIGURES || mentions(texts, MAY_CHANGE_SCHEMA);
        }
        if (effect == Effect.MAY_END) {
            guarded = false;
        }
        preamble.add(driver, texts, effect, statement);
        try {
            return statement.call();
        } catch (SQLException e) {
            preamble.end();
            throw explain(advise(e));
        } finally {
            lastUsed = System.nanoTime();
        }
    }

    /** Adds advice to a statement's error if the fence may have caused it. */
    private SQLException advise(SQLException error) {
        // PostgreSQL refuses SET TRANSACTION after a query. Here the fence has run one (begun), and the job has not
        // (!mayLock).
        if (dialect == Dialect.POSTGRES && begun && !mayLock && SqlErrors.isActiveTransaction(error)) {
            return SqlErrors.withAdvice(error, "the fence has already run a query, so make SET TRANSACTION the first statement");
        }
        // The same error can occur without a fence, so keep its class, and attach the advice as a suppressed exception.
        if (readOnly && SqlErrors.isReadOnlyTransaction(error)) {
            error.addSuppressed(new SQLException("the fence makes the database enforce read-only mode: use a writable connection"));
        }
        return error;
    }

    private Takeover takeover() {
        return new Takeover(loan, server, fences);
    }

    /**
     * Shuts out former holders on this target now, before the guard has run. Callers are about to do something after
     * which the transaction can't be restarted. In PostgreSQL, this does nothing if a transaction is already running.
     */
    void takeOverEarly() throws SQLException {
        try {
            if (dialect != Dialect.POSTGRES || ServerState.isIdle(loan.physical())) {
                takeover().beforeTransaction();
            }
        } catch (SQLException e) {
            throw abortGuard(e);
        }
    }

    private boolean mentions(List<String> texts, Pattern pattern) {
        return texts.stream().anyMatch(text -> pattern.matcher(SqlTokens.withoutComments(text, dialect)).find());
    }

    /** If the job may have changed the search path, this shuts out former holders on the new target. */
    private void followSchema() throws SQLException {
        try {
            // duringTransaction returns true if it has left the guard's call to this transaction, which must then be
            // protected again.
            if (moved && takeover().duringTransaction(preamble)) {
                guarded = false;
            }
            moved = false;
        } catch (SQLException e) {
            // If an earlier statement has already failed the transaction, let the job's statement through: it may be a
            // rollback to a savepoint.
            if (!SqlErrors.isFailedTransaction(e)) {
                throw abortGuard(e);
            }
        }
    }

    /**
     * Protects the transaction before the given SQL runs. It refuses two kinds of SQL, whose meaning would change if
     * the guard ran just before them:
     * <ul>
     * <li>in MySQL, a question about the previous statement, such as ROW_COUNT();
     * <li>in PostgreSQL above READ COMMITTED, a LOCK before the first query.
     * </ul>
     */
    private void prepareFor(List<String> texts) throws SQLException {
        if (dialect != Dialect.POSTGRES && !guarded && MySqlText.readsDiagnostics(texts)) {
            if (begun && Effect.of(texts, dialect) == Effect.KEEPS) {
                // Postpone the guard, so that the question is about the job's statement. The next statement or the
                // commit runs it.
                return;
            }
            throw SqlErrors.misuse("ROW_COUNT(), FOUND_ROWS() and SHOW WARNINGS would describe the fence's own statements here: "
                    + "run them in one transaction with the statement that they ask about");
        }
        if (mayLock || dialect != Dialect.POSTGRES) {
            guard();
            return;
        }
        // The job has run no query in PostgreSQL yet. Find out what this SQL does first: a LOCK, a query (SNAPSHOT), or
        // NEITHER.
        FirstAccess first = FirstAccess.of(texts);
        mayLock = first == FirstAccess.SNAPSHOT;
        try {
            if (!mayLock && staysReadOnly(texts)) {
                takeOverEarly();
                Guard.execute(driver, "SET TRANSACTION READ ONLY");
                preamble.add(path -> Guard.execute(driver, "SET TRANSACTION READ ONLY"));
                return;
            }
            guard();
            if (first == FirstAccess.LOCK) {
                checkLock();
            }
        } catch (SQLException e) {
            // After an error, such as that of LOCK NOWAIT, PostgreSQL refuses everything but a rollback. Don't abort then,
            // because the job's statement may be a rollback to a savepoint, which lets the transaction continue.
            if (failure != null || !SqlErrors.isFailedTransaction(e)) {
                throw abort(e);
            }
            mayLock = false;
            // A LOCK or a query fails with this error. Other SQL, such as that rollback, goes on to the database.
            if (first != FirstAccess.NEITHER) {
                throw e;
            }
        }
    }

    /**
     * Reports whether the transaction is read-only, has not been protected yet, and can't be made writable by this SQL.
     * It then needs no guard, so the fence can postpone its own query, which takes the snapshot, until the job's first
     * query.
     */
    private boolean staysReadOnly(List<String> texts) throws SQLException {
        if (!readOnly || begun || mentions(texts, MAY_ALLOW_WRITES)) {
            return false;
        }
        // Through the driver's own objects, the application may have begun a writable transaction, so ask the server.
        return !exposed || server.isReadOnly();
    }

    /**
     * Refuses a LOCK before the job's first query at REPEATABLE READ or SERIALIZABLE. The guard's query has already
     * taken the snapshot, so the job would not see what others commit while it waits for the lock.
     */
    private void checkLock() throws SQLException {
        if (server.isAboveReadCommitted()) {
            throw SqlErrors.misuse("LOCK before a transaction's first query can't be fenced at REPEATABLE READ or SERIALIZABLE, "
                    + "because the fence has already taken the snapshot, and the job would read old data: use READ COMMITTED");
        }
        mayLock = true;
    }

    /** Throws if the transaction has failed, or if one of its fences has ended. In the latter case it rolls back. */
    private void check() throws SQLException {
        if (failure != null) {
            throw repeatFailure();
        }
        try {
            Scopes.check(fences);
        } catch (SQLException e) {
            throw abort(e);
        }
    }

    /**
     * Returns a new exception that wraps {@link #failure}. Throwing the same object twice would break
     * try-with-resources, which fails if an exception suppresses itself.
     */
    private SQLException repeatFailure() {
        return new SQLNonTransientException("the transaction was rolled back: " + failure.getMessage(), failure.getSQLState(), failure);
    }

    /**
     * Protects the transaction, unless it is protected already. It retries after a serialization failure if the job has
     * done nothing yet, and retries as read-only if a MySQL or MariaDB session turns out to be read-only.
     */
    private void guard() throws SQLException {
        if (!begun && dialect == Dialect.POSTGRES) {
            untouched = ServerState.isIdle(loan.physical()); // a router or the driver may have begun the transaction
        }
        for (int attempt = 1; !guarded; attempt++) {
            try {
                if (begun) {
                    protect();
                } else {
                    begin();
                }
                begun = true;
                guarded = true;
                // A replay must protect the transaction in the same way.
                preamble.add(readOnly ? path -> Guard.execute(driver, dialect.beginReadOnly()) : path -> callGuards());
            } catch (SQLException e) {
                if (failure != null || SqlErrors.isFailedTransaction(e)) {
                    throw e;
                }
                // True if MySQL has refused the first call of the guard because the session is read-only, and the
                // application can't have done anything unseen before.
                boolean readOnlySession = dialect != Dialect.POSTGRES && !begun && !exposed && SqlErrors.isReadOnlyTransaction(e);
                boolean retry = readOnlySession || untouched && SqlErrors.isSerializationFailure(e);
                if (!retry || attempt == Guard.ATTEMPTS || !tryRollback()) {
                    throw abortGuard(e);
                }
                readOnly |= readOnlySession;
            }
        }
        untouched = false;
        // The guard may have waited for a lock, and a fence may have ended meanwhile.
        check();
    }

    /** Protects the transaction for the first time, on a target where former holders have been shut out. */
    private void begin() throws SQLException {
        Takeover takeover = takeover();
        if (dialect != Dialect.POSTGRES) {
            Target target = takeover.beforeTransaction();
            // On a replica that the fences have not entered, make the transaction read-only instead of calling the
            // guard.
            readOnly |= target.replica() && !takeover.isDone(target);
            if (repeatableRead) {
                Guard.execute(driver, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
            }
        } else if (!untouched) {
            // Something has already run in PostgreSQL's transaction, and the takeover must preserve it.
            takeover.duringTransaction(preamble);
        } else {
            // Protecting also returns the target, which usually needs no takeover. If it does need one, start over
            // after it.
            Target target = protect();
            if (!takeover.isNeeded(target)) {
                return;
            }
            driver.rollback();
            takeover.beforeTransaction();
        }
        protect();
    }

    /** Calls the guards, or keeps a read-only transaction read-only. It returns the target in PostgreSQL, and else null. */
    private Target protect() throws SQLException {
        return readOnly ? keepReadOnly() : callGuards();
    }

    /**
     * Rolls back after the guard has failed, and returns the error for the application. A role or timeout that the job
     * has set can cause the failure, and the job can then no longer reset it. So a connection that the job has changed
     * is discarded, except after a serialization failure.
     */
    private SQLException abortGuard(SQLException error) {
        if (!SqlErrors.isSerializationFailure(error)) {
            discardIfChanged();
        }
        return abort(SqlErrors.ofGuard(error));
    }

    private void discardIfChanged() {
        if (!loan.isClosed() && fences.stream().anyMatch(fence -> fence.hasChanged(loan.identify()))) {
            loan.discard();
        }
    }

    /** Calls the guard of each fence in this transaction. It returns the target in PostgreSQL, and otherwise null. */
    private Target callGuards() throws SQLException {
        Target target = null;
        for (Fence fence : fences) {
            try {
                Guard.Report report = fence.guard(driver).run(driver);
                target = report.target();
                idleLimit = idleLimit == null ? report.idleLimit() : idleLimit;
            } catch (SQLException e) {
                Optional<Refusal> refusal = Refusal.of(e);
                if (refusal.isPresent()) {
                    throw abort(SqlErrors.nonTransient(fence.refused(refusal.get(), e)));
                }
                throw dialect.isMissingCall(e) ? SqlErrors.nonTransient(dialect.notInstalled(e)) : e;
            }
        }
        return target;
    }

    /**
     * Makes the database refuse writes. If a procedure or the driver has already begun a writable transaction, this
     * calls the guards in it. It returns the target in PostgreSQL, and otherwise null.
     */
    private Target keepReadOnly() throws SQLException {
        boolean running = (begun || exposed) && server.isRunning();
        if (running && !server.isReadOnly()) {
            callGuards();
        }
        if (dialect == Dialect.POSTGRES) {
            return Target.query(driver, dialect.beginReadOnly());
        }
        // In MariaDB and MySQL, START TRANSACTION would commit a running transaction.
        if (!running) {
            Guard.execute(driver, dialect.beginReadOnly());
        }
        return null;
    }

    /**
     * Returns the exception that the application gets for an error of the driver. It rolls back if the error is a
     * refusal, or if the database session has been terminated.
     */
    SQLException explain(SQLException error) {
        if (failure != null) {
            return repeatFailure();
        }
        Optional<Refusal> refusal = Refusal.of(error);
        if (refusal.isPresent()) {
            Fence innermost = fences.get(fences.size() - 1);
            return abort(SqlErrors.nonTransient(innermost.refused(refusal.get(), error)));
        }
        if (SqlErrors.mayHaveEndedSession(error) && !isAlive()) {
            return abort(error);
        }
        if (dialect != Dialect.POSTGRES) {
            guarded = false; // after a deadlock, for example, the next statement begins a new transaction
        }
        return error;
    }

    /** Commits, unless a fence has ended or the transaction was refused. After any exception, the transaction is over. */
    void commit() throws SQLException {
        if (failure != null) {
            rollback();
        }
        check();
        // A procedure or the driver's own objects may have begun a new transaction, in which the guard has not run.
        if (exposed || begun && !guarded) {
            guarded = false;
            try {
                guard();
            } catch (SQLException e) {
                if (failure != null || !SqlErrors.isFailedTransaction(e)) {
                    throw e;
                }
                // An earlier statement has failed, and PostgreSQL turns the commit of such a transaction into a
                // rollback.
                rollback();
                return;
            }
        }
        // If the connection fails during COMMIT, the outcome is unknown. A ping finds a dead connection before the
        // COMMIT, when it is still certain that nothing was committed.
        if (System.nanoTime() - lastUsed > PAUSE.toNanos()) {
            ping();
            check();
        }
        try {
            driver.commit();
        } catch (SQLException e) {
            SQLException explained = abort(explain(e));
            if (Refusal.of(e).isPresent()) { // a deferred trigger has refused the commit
                throw explained;
            }
            throw e; // the transaction may have committed, so the error must not look like a refusal
        }
    }

    /** Commits what a failed statement has left, unless the transaction was rolled back. */
    void commitIfUsable() throws SQLException {
        if (failure == null && begun) {
            commit();
        }
    }

    /**
     * Rolls back and throws if the connection is dead. It runs a statement because that, unlike isValid, yields the
     * driver's own error. PostgreSQL accepts the empty statement even in a failed transaction.
     */
    private void ping() throws SQLException {
        try {
            Guard.execute(driver, dialect == Dialect.POSTGRES ? "" : "DO 0");
        } catch (SQLException e) {
            if (!isAlive()) {
                throw abort(e);
            }
        }
    }

    void rollback() throws SQLException {
        if (failure != null) {
            // The transaction has been rolled back, but a later call, such as a rollback to a savepoint, may have begun
            // a new one.
            tryRollback();
            return;
        }
        try {
            driver.rollback();
        } catch (SQLException e) {
            SQLException explained = abort(e);
            if (!SqlErrors.isOurs(explained)) {
                throw explained;
            }
        }
    }

    /**
     * Marks the transaction as failed and rolls it back, unless it has failed already. It returns the exception for the
     * application.
     */
    SQLException abort(SQLException cause) {
        if (failure != null) {
            return cause;
        }
        failure = cause;
        if (!tryRollback() || SqlErrors.mayHaveEndedSession(cause) && !isAlive()) {
            failure = explainEndedSession(cause);
        }
        return failure;
    }

    /**
     * Returns the error for a database session that is no longer usable. A new holder of the lease may have terminated
     * the session, so this asks the guard on another connection. If a fence has ended, it returns that reason instead
     * of the cause.
     */
    private SQLException explainEndedSession(SQLException cause) {
        // Close the connection first, so that no pool commits what may be left of the transaction, and so that a full
        // pool has a free connection for askGuard.
        loan.destroy();
        for (Fence fence : fences) {
            if (fence.ended() == null) {
                fence.askGuard();
            }
            RuntimeException ended = fence.ended();
            if (ended != null) {
                fence.discardConnections();
                SQLException explained = SqlErrors.nonTransient(ended);
                explained.addSuppressed(cause);
                return explained;
            }
        }
        return idleLimit == null ? cause : SqlErrors.underIdleLimit(cause, idleLimit);
    }

    private boolean tryRollback() {
        try {
            if (!driver.getAutoCommit()) {
                driver.rollback();
            }
            return true;
        } catch (SQLException e) {
            return false;
        }
    }

    private boolean isAlive() {
        try {
            return driver.isValid(PING_TIMEOUT_SECONDS);
        } catch (SQLException e) {
            return false;
        }
    }
}

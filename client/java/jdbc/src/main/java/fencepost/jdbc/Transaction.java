package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;

/** A transaction inside fences. Like a driver's connection, it is not for concurrent use. */
final class Transaction {
    /** A successor waits longer than this before it ends a session, so a transaction that commits sooner needs no ping. */
    private static final Duration PAUSE = Duration.ofMillis(10);
    private static final int PING_TIMEOUT_SECONDS = 30;
    /** PostgreSQL lets a read-only transaction become writable until it has its snapshot. */
    private static final Pattern MAY_ALLOW_WRITES = Pattern.compile("\\b(write|transaction_read_only)\\b", Pattern.CASE_INSENSITIVE);
    private static final Pattern MAY_CHANGE_SCHEMA = Pattern.compile("search_path|SCHEMA\\s+'", Pattern.CASE_INSENSITIVE);

    private final Pool.Loan loan;
    private final Connection driver;
    private final List<Fence> fences;
    private final Dialect dialect;
    private final ServerState server;
    private final Preamble preamble = new Preamble();
    private boolean readOnly;
    /** Nothing has run that a rollback would undo, so it may begin again. */
    private boolean untouched = true;
    private boolean begun;
    /** The guard has run, and the database can't have ended the transaction since. */
    private boolean guarded;
    /** The program can write, commit and roll back through the driver's own objects. */
    private boolean exposed;
    /** A LOCK works as it does without the guard: after the job's first query, or at READ COMMITTED. */
    private boolean mayLock;
    /** The search path may have changed since the guard. */
    private boolean moved;
    /** The transaction is to run at REPEATABLE READ in MariaDB or MySQL, whatever the session's level. */
    private boolean repeatableRead;
    /** The limit on idle time that the guard has imposed, or null. */
    private String idleLimit;
    private long lastUsed = System.nanoTime();
    /** Why it was rolled back. Every later statement and the commit fail with this. */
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

    /** Runs a statement, after the guard. */
    <T> T execute(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        if (failure != null) {
            discardIfChanged(); // the statement that is about to be refused may be a clean-up
        }
        check();
        if (effect == Effect.ENDS) {
            throw abort(SqlErrors.misuse("a statement that begins or ends a transaction, or that commits implicitly, can't be fenced: "
                    + "use the connection's commit and rollback, or run it in FencedDataSource.unfenced"));
        }
        if (dialect != Dialect.POSTGRES || preamble.isRepeatable() && preamble.isEmpty() && !ServerState.isIdle(loan.physical())) {
            preamble.end(); // in PostgreSQL, a router has sent statements that we can't repeat
        }
        if (!effect.precedesGuard() && (dialect == Dialect.POSTGRES || !MySqlText.configuresSession(texts))) {
            followSchema();
            prepareFor(texts);
        } else if (!begun) {
            takeOverEarly();
            readOnly |= effect == Effect.MAKES_READ_ONLY;
        }
        untouched = false;
        if (begun && dialect == Dialect.POSTGRES) {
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

    private SQLException advise(SQLException error) {
        if (dialect == Dialect.POSTGRES && begun && !mayLock && SqlErrors.isActiveTransaction(error)) {
            return SqlErrors.withAdvice(error, "the fence has already run a query, so make SET TRANSACTION the first statement");
        }
        if (readOnly && SqlErrors.isReadOnlyTransaction(error)) { // the error keeps its class, since it may occur unfenced, too
            error.addSuppressed(new SQLException("the fence makes the database enforce read-only mode: use a writable connection"));
        }
        return error;
    }

    private Takeover takeover() {
        return new Takeover(loan, server, fences);
    }

    /** Shuts out former holders on this target now, because the transaction can't begin again after what comes next. */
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

    private void followSchema() throws SQLException {
        try {
            if (moved && takeover().duringTransaction(preamble)) {
                guarded = false;
            }
            moved = false;
        } catch (SQLException e) {
            if (!SqlErrors.isFailedTransaction(e)) {
                throw abortGuard(e);
            }
        }
    }

    private void prepareFor(List<String> texts) throws SQLException {
        if (dialect != Dialect.POSTGRES && !guarded && MySqlText.readsDiagnostics(texts)) {
            if (begun && Effect.of(texts, dialect) == Effect.KEEPS) {
                return; // the next statement or the commit runs the guard again
            }
            throw SqlErrors.misuse("ROW_COUNT(), FOUND_ROWS() and SHOW WARNINGS would describe the fence's own statements here: "
                    + "run them in one transaction with the statement that they ask about");
        }
        if (mayLock || dialect != Dialect.POSTGRES) {
            guard();
            return;
        }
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
            // After an error, such as that of LOCK NOWAIT, the server allows only a rollback. It may be one to a savepoint.
            if (failure != null || !SqlErrors.isFailedTransaction(e)) {
                throw abort(e);
            }
            mayLock = false;
            if (first != FirstAccess.NEITHER) {
                throw e;
            }
        }
    }

    /** A read-only transaction needs no guard, so its snapshot can wait for the job's first query. */
    private boolean staysReadOnly(List<String> texts) throws SQLException {
        if (!readOnly || begun || mentions(texts, MAY_ALLOW_WRITES)) {
            return false;
        }
        return !exposed || server.isReadOnly();
    }

    /** The guard's query has taken the snapshot, which would miss all that is committed while the job waits for its lock. */
    private void checkLock() throws SQLException {
        if (server.isAboveReadCommitted()) {
            throw SqlErrors.misuse("LOCK before a transaction's first query can't be fenced at REPEATABLE READ or SERIALIZABLE, "
                    + "because the fence has already taken the snapshot, and the job would read old data: use READ COMMITTED");
        }
        mayLock = true;
    }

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

    /** Returns a new exception each time, because try-with-resources fails if one suppresses itself. */
    private SQLException repeatFailure() {
        return new SQLNonTransientException("the transaction was rolled back: " + failure.getMessage(), failure.getSQLState(), failure);
    }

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
                preamble.add(readOnly ? path -> Guard.execute(driver, dialect.beginReadOnly()) : path -> callGuards());
            } catch (SQLException e) {
                if (failure != null || SqlErrors.isFailedTransaction(e)) {
                    throw e;
                }
                boolean readOnlySession = dialect != Dialect.POSTGRES && !begun && !exposed && SqlErrors.isReadOnlyTransaction(e);
                boolean retry = readOnlySession || untouched && SqlErrors.isSerializationFailure(e);
                if (!retry || attempt == Guard.ATTEMPTS || !tryRollback()) {
                    throw abortGuard(e);
                }
                readOnly |= readOnlySession;
            }
        }
        untouched = false;
        check(); // the guard may have waited
    }

    /** Protects the transaction for the first time, on a target where former holders have been shut out. */
    private void begin() throws SQLException {
        Takeover takeover = takeover();
        if (dialect != Dialect.POSTGRES) {
            Target target = takeover.beforeTransaction();
            readOnly |= target.replica() && !takeover.isDone(target);
            if (repeatableRead) {
                Guard.execute(driver, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
            }
        } else if (!untouched) {
            takeover.duringTransaction(preamble);
        } else {
            Target target = protect();
            if (!takeover.isNeeded(target)) {
                return;
            }
            driver.rollback();
            takeover.beforeTransaction();
        }
        protect();
    }

    private Target protect() throws SQLException {
        return readOnly ? keepReadOnly() : callGuards();
    }

    /** A role or a timeout of the job can make the guard fail. Then the job can't reset that, so nobody else gets the connection. */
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

    /** Returns the target in PostgreSQL, and otherwise null. */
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

    /** Makes the database refuse writes. If a procedure or the driver has begun a writable transaction, this guards it. */
    private Target keepReadOnly() throws SQLException {
        boolean running = (begun || exposed) && server.isRunning();
        if (running && !server.isReadOnly()) {
            callGuards();
        }
        if (dialect == Dialect.POSTGRES) {
            return Target.query(driver, dialect.beginReadOnly());
        }
        if (!running) { // in MariaDB and MySQL, it would commit the running one
            Guard.execute(driver, dialect.beginReadOnly());
        }
        return null;
    }

    /** Takes an error of the driver, and returns the one for the program. It rolls back after a refusal. */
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
        if (exposed || begun && !guarded) { // a procedure or the driver may have begun a transaction that has no guard
            guarded = false;
            try {
                guard();
            } catch (SQLException e) {
                if (failure != null || !SqlErrors.isFailedTransaction(e)) {
                    throw e;
                }
                rollback(); // which is what PostgreSQL makes of a commit after an error
                return;
            }
        }
        // If the connection fails during COMMIT, the outcome is unknown. If it fails before, it is known.
        if (System.nanoTime() - lastUsed > PAUSE.toNanos()) {
            ping();
            check();
        }
        try {
            driver.commit();
        } catch (SQLException e) {
            SQLException explained = abort(explain(e));
            if (Refusal.of(e).isPresent()) { // by a deferred trigger
                throw explained;
            }
            throw e; // it may have committed, so it must not look refused
        }
    }

    /** Commits what a failed statement has left, unless the transaction was rolled back. */
    void commitIfUsable() throws SQLException {
        if (failure == null && begun) {
            commit();
        }
    }

    /** Unlike isValid, a statement gives the driver's own error. PostgreSQL accepts the empty one even after a failure. */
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
            tryRollback(); // a later call, such as a rollback to a savepoint, may have begun another one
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

    /** Rolls back, unless that has been done, and returns the error for the program. */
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

    /** Returns the refusal of a token if a successor has ended the session, and otherwise the cause. */
    private SQLException explainEndedSession(SQLException cause) {
        loan.destroy(); // so that no pool commits what may be left of the transaction, and a full pool has room for the question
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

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

    private final Connection driver;
    private final List<Fence> fences;
    private final Dialect dialect;
    private final ServerState server;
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
    private long lastUsed = System.nanoTime();
    /** Why it was rolled back. Every later statement and the commit fail with this. */
    private SQLException failure;

    Transaction(Connection driver, List<Fence> fences, boolean readOnly) {
        this.driver = driver;
        this.fences = fences;
        this.dialect = fences.get(0).guard().dialect();
        this.server = new ServerState(driver, dialect);
        this.readOnly = readOnly;
    }

    List<Fence> fences() {
        return fences;
    }

    void markExposed() {
        exposed = true;
        untouched = false;
    }

    /** Runs a statement, after the guard. */
    <T> T execute(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        check();
        if (effect == Effect.ENDS) {
            throw abort(SqlErrors.misuse("a statement that begins or ends a transaction, or that commits implicitly, can't be fenced: "
                    + "use the connection's commit and rollback, or run it in FencedDataSource.unfenced"));
        }
        if (!effect.precedesGuard()) {
            prepareFor(texts);
        } else if (!begun) {
            readOnly |= effect == Effect.MAKES_READ_ONLY;
        }
        untouched = false;
        if (effect == Effect.MAY_END) {
            guarded = false;
        }
        try {
            return statement.call();
        } catch (SQLException e) {
            throw explain(e);
        } finally {
            lastUsed = System.nanoTime();
        }
    }

    private void prepareFor(List<String> texts) throws SQLException {
        if (mayLock || dialect != Dialect.POSTGRES) {
            guard();
            return;
        }
        FirstAccess first = FirstAccess.of(texts);
        mayLock = first == FirstAccess.SNAPSHOT;
        try {
            if (!mayLock && staysReadOnly(texts)) {
                Guard.execute(driver, "SET TRANSACTION READ ONLY");
                return;
            }
            guard();
            if (first == FirstAccess.LOCK) {
                checkLock();
            }
        } catch (SQLException e) {
            // After an error, such as that of LOCK NOWAIT, the server allows only a rollback. It may be one to a savepoint.
            if (failure != null || first != FirstAccess.NEITHER || !SqlErrors.isFailedTransaction(e)) {
                throw abort(e);
            }
        }
    }

    /** A read-only transaction needs no guard, so its snapshot can wait for the job's first query. */
    private boolean staysReadOnly(List<String> texts) throws SQLException {
        if (!readOnly || begun || texts.stream().anyMatch(MAY_ALLOW_WRITES.asPredicate())) {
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
        for (int attempt = 1; !guarded; attempt++) {
            try {
                if (readOnly) {
                    keepReadOnly();
                } else {
                    callGuards();
                }
                begun = true;
                guarded = true;
            } catch (SQLException e) {
                if (failure != null) {
                    throw e;
                }
                boolean retry = untouched && SqlErrors.isSerializationFailure(e) && attempt < Guard.ATTEMPTS;
                if (!retry || !tryRollback()) {
                    throw abort(e);
                }
            }
        }
        check(); // the guard may have waited
    }

    private void callGuards() throws SQLException {
        for (Fence fence : fences) {
            try {
                fence.guard().run(driver);
            } catch (SQLException e) {
                Optional<Refusal> refusal = Refusal.of(e);
                if (refusal.isPresent()) {
                    throw abort(SqlErrors.nonTransient(fence.refused(refusal.get(), e)));
                }
                throw dialect.isMissingCall(e) ? SqlErrors.nonTransient(dialect.notInstalled(e)) : e;
            }
        }
    }

    /** Makes the database refuse writes. If a procedure or the driver has begun a writable transaction, this guards it. */
    private void keepReadOnly() throws SQLException {
        boolean running = (begun || exposed) && server.isRunning();
        if (running && !server.isReadOnly()) {
            callGuards();
        }
        if (!running || dialect == Dialect.POSTGRES) { // in MariaDB and MySQL, it would commit the running one
            Guard.execute(driver, dialect.beginReadOnly());
        }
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
            guard();
        }
        // If the connection fails during COMMIT, the outcome is unknown. If it fails before, it is known.
        if (System.nanoTime() - lastUsed > PAUSE.toNanos()) {
            if (!isAlive()) {
                throw abort(new SQLException("the database session has ended before the commit", "08003"));
            }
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

    void rollback() throws SQLException {
        if (failure != null) {
            tryRollback(); // a later call, such as a rollback to a savepoint, may have begun another one
            return;
        }
        try {
            driver.rollback();
        } catch (SQLException e) {
            if (abort(e) == e) {
                throw e;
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
        try {
            driver.abort(Runnable::run); // so that no pool commits what may be left of the transaction
            driver.close(); // so that a full pool has room for the question
        } catch (SQLException e) {
            cause.addSuppressed(e);
        }
        for (Fence fence : fences) {
            if (fence.ended() == null) {
                fence.askGuard();
            }
            RuntimeException ended = fence.ended();
            if (ended != null) {
                SQLException explained = SqlErrors.nonTransient(ended);
                explained.addSuppressed(cause);
                return explained;
            }
        }
        return cause;
    }

    private boolean tryRollback() {
        try {
            driver.rollback();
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

package fencepost.jdbc;

import java.sql.BatchUpdateException;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/**
 * Tracks and runs the JDBC batch of one statement. If the batch fails, the update counts in the exception must match
 * what the database has stored, even if the guard or the commit caused the failure.
 */
final class Batch {
    /** The state of the statement's connection. Its {@code driver()} is the connection without the fence's proxy. */
    private final Session session;
    private final Statement statement;
    /** The SQL of a prepared statement. It is empty for a plain statement. */
    private final List<String> prepared;
    /** The SQL that has been queued with {@code addBatch(String)}. */
    private final List<String> texts = new ArrayList<>();
    /** The number of entries that are queued in the batch. */
    private int size;
    /** True if the driver's own executeBatch has thrown during the latest {@link #execute}. */
    private boolean driverFailed;

    Batch(Session session, Statement statement, List<String> prepared) {
        this.session = session;
        this.statement = statement;
        this.prepared = prepared;
    }

    /** Records a call of addBatch. The text is null if the call has queued the parameters of a prepared statement. */
    void add(String text) {
        size++;
        if (text != null) {
            texts.add(text);
        }
    }

    void clear() {
        texts.clear();
        size = 0;
    }

    /**
     * Runs the batch through the session, which fences it. {@code driver} calls the driver's own executeBatch. If the
     * fence refuses the batch, the driver still has it queued, so this object keeps the SQL texts too.
     */
    Object execute(SqlCall<Object> driver) throws SQLException {
        List<String> all = new ArrayList<>(prepared);
        all.addAll(texts);
        int count = size;
        driverFailed = false;
        try {
            return session.execute(all, () -> send(all, driver));
        } catch (SQLException e) {
            // Pass on unchanged the driver's own report on the batch, an error that the fence has created (such as a
            // refusal), and an error without an SQLSTATE.
            if (driverFailed || SqlErrors.isOurs(e) || e.getSQLState() == null) {
                throw e;
            }
            if (count == 0 && SqlErrors.isFailedTransaction(e)) {
                // An empty batch sends nothing, so without the fence it would succeed even in a failed transaction.
                return driver.call();
            }
            // The guard or the commit has failed with a database error. Report that as a failure of the whole batch.
            clearAfter(e);
            throw allFailed(e.getMessage(), count, e);
        }
    }

    /** Empties the batch, as a driver does after a batch has failed. The application expects to queue it again. */
    private void clearAfter(SQLException failure) {
        try {
            statement.clearBatch();
            clear();
        } catch (SQLException closed) {
            failure.addSuppressed(closed);
        }
    }

    /**
     * Makes the driver run the batch.
     *
     * <p>In auto-commit mode, the fence wraps the batch in a transaction, which MySQL may roll back halfway through. To
     * detect that, this first sets a savepoint, which disappears in such a rollback.
     */
    private Object send(List<String> all, SqlCall<Object> driver) throws SQLException {
        // True if the fence has wrapped the batch in a MySQL transaction, and the batch's SQL keeps that transaction
        // open. SQL that may commit would remove the savepoint, too.
        boolean mayLosePart = session.isWrappingInMySql() && Effect.of(all, Dialect.MYSQL) == Effect.KEEPS;
        if (mayLosePart) {
            Guard.execute(session.driver(), "SAVEPOINT fencepost_batch");
        }
        int count = size;
        clear();
        try {
            return driver.call();
        } catch (SQLException e) {
            driverFailed = true;
            if (mayLosePart && rollBackIfLost()) {
                throw allFailed(e.getMessage() + ": the fence runs a batch in one transaction, so none of it is stored; repeat all of it",
                        count, e);
            }
            throw e;
        }
    }

    /**
     * Rolls back and returns true if the batch's savepoint no longer exists. That happens after a deadlock: MySQL has
     * undone the earlier statements, while the driver counts them as done and sends the later ones.
     */
    private boolean rollBackIfLost() {
        try {
            Guard.execute(session.driver(), "RELEASE SAVEPOINT fencepost_batch");
            return false;
        } catch (SQLException lost) {
            try {
                session.driver().rollback();
            } catch (SQLException e) {
                Pool.abort(session.driver());
            }
            return true;
        }
    }

    private static BatchUpdateException allFailed(String message, int count, SQLException cause) {
        int[] counts = new int[count];
        Arrays.fill(counts, Statement.EXECUTE_FAILED);
        BatchUpdateException error = new BatchUpdateException(message, cause.getSQLState(), cause.getErrorCode(), counts, cause);
        error.setNextException(cause);
        return error;
    }
}

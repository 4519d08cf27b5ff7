package fencepost.jdbc;

import java.sql.BatchUpdateException;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/** What a statement has queued. If the batch fails, its update counts must tell what was stored. */
final class Batch {
    private final Session session;
    private final Statement statement;
    private final List<String> prepared;
    private final List<String> texts = new ArrayList<>();
    private int size;
    private boolean driverFailed;

    Batch(Session session, Statement statement, List<String> prepared) {
        this.session = session;
        this.statement = statement;
        this.prepared = prepared;
    }

    /** The text is null for the parameters of a prepared statement. */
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

    /** The texts are forgotten only once the driver has them no more. After a refusal, they are still queued. */
    Object execute(SqlCall<Object> driver) throws SQLException {
        List<String> all = new ArrayList<>(prepared);
        all.addAll(texts);
        int count = size;
        driverFailed = false;
        try {
            return session.execute(all, () -> send(all, driver));
        } catch (SQLException e) {
            if (driverFailed || SqlErrors.isOurs(e) || e.getSQLState() == null) {
                throw e;
            }
            if (count == 0 && SqlErrors.isFailedTransaction(e)) {
                return driver.call(); // it sends nothing, so it doesn't meet that error
            }
            // The guard or the commit has met what the batch would have met.
            clearAfter(e);
            throw allFailed(e.getMessage(), count, e);
        }
    }

    /** A driver forgets a batch that has failed, so the program queues it again. */
    private void clearAfter(SQLException failure) {
        try {
            statement.clearBatch();
            clear();
        } catch (SQLException closed) {
            failure.addSuppressed(closed);
        }
    }

    private Object send(List<String> all, SqlCall<Object> driver) throws SQLException {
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

    /** After a deadlock, MySQL has undone the earlier statements, while the driver counts them as done and sends the later ones. */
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

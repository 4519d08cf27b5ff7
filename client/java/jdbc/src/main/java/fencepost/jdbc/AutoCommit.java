package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.util.List;

/**
 * Fences a statement that the application runs in auto-commit mode. The guard must run in the same transaction as the
 * statement, so this wraps both in one, and commits what auto-commit would have committed.
 *
 * @param loan the connection, as borrowed from the pool. Its {@code handle()} is the JDBC connection.
 * @param transaction the wrapping transaction, which calls the guard before it runs the statement
 */
record AutoCommit(Pool.Loan loan, Transaction transaction) {
    /**
     * Runs the statement in a transaction of its own, and turns auto-commit on again. {@code texts} is its SQL, and
     * {@code effect} says whether that SQL keeps or may end a transaction.
     */
    <T> T execute(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        Connection driver = loan.handle();
        // This becomes true once the transaction has been committed or rolled back.
        boolean ended = false;
        try {
            if (isMySql() && MySqlText.isQuery(texts) && driver.getTransactionIsolation() == Connection.TRANSACTION_SERIALIZABLE) {
                // At SERIALIZABLE, InnoDB makes a query take locks only if auto-commit is off. Run the query at
                // REPEATABLE READ, so that the fence's transaction adds no such locks.
                transaction.useRepeatableRead();
            }
            driver.setAutoCommit(false);
            T result = executeOrCommitRest(texts, effect, statement);
            transaction.commit();
            ended = true;
            return result;
        } catch (SQLException e) {
            // Roll back. If the statement has failed only because it ran in a transaction, inAutoCommit adds advice.
            SQLException error = transaction.abort(SqlErrors.inAutoCommit(e));
            ended = true;
            throw error;
        } finally {
            restore(ended);
        }
    }

    private boolean isMySql() {
        return transaction.dialect() != Dialect.POSTGRES;
    }

    /**
     * Runs the statement. If it fails, this commits whatever the database has not undone, as auto-commit would. MySQL
     * keeps the successful part of a batch or a procedure, and a driver may complain about a result only after the
     * write.
     */
    private <T> T executeOrCommitRest(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        try {
            return transaction.execute(texts, effect, statement);
        } catch (SQLException e) {
            // After a deadlock, MySQL has rolled back the whole transaction. That includes the call's earlier steps,
            // which real auto-commit would have kept, so the error says so.
            if (isMySql() && SqlErrors.isSerializationFailure(e) && hasSeveralSteps(texts, effect)) {
                throw new SQLTransactionRollbackException(e.getMessage() + ": the fence runs the whole call in one transaction, so only "
                        + "what a procedure has committed itself is stored; repeat the rest", e.getSQLState(), e.getErrorCode(), e);
            }
            try {
                transaction.commitIfUsable();
            } catch (SQLException notCommitted) {
                notCommitted.addSuppressed(e);
                throw notCommitted;
            }
            throw e;
        }
    }

    /**
     * Reports whether the SQL may commit by itself, as a procedure can, or is one text with several statements. A JDBC
     * batch of plain statements doesn't count, because {@link Batch} reports its failures.
     */
    private static boolean hasSeveralSteps(List<String> texts, Effect effect) {
        return effect == Effect.MAY_END || texts.size() == 1 && SqlTokens.statements(texts.get(0), Dialect.MYSQL).size() > 1;
    }

    /**
     * Turns auto-commit on again, after a rollback if the transaction has not ended. If that fails, it closes the
     * connection, because later writes would never commit.
     */
    private void restore(boolean ended) {
        boolean restored = false;
        try {
            if (!ended) {
                loan.handle().rollback();
            }
            loan.handle().setAutoCommit(true);
            restored = true;
        } catch (SQLException e) {
            // Throwing would hide the statement's known outcome. The application sees an error at its next use of the connection.
        } finally {
            if (!restored) {
                loan.destroy();
            }
        }
    }
}

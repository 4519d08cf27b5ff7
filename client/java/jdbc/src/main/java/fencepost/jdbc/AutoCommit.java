package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.util.List;

/** Gives a statement in auto-commit mode a transaction with the guard, and leaves what auto-commit would have left. */
record AutoCommit(Pool.Loan loan, Transaction transaction) {
    <T> T execute(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        Connection driver = loan.handle();
        boolean ended = false;
        try {
            if (isMySql() && MySqlText.isQuery(texts) && driver.getTransactionIsolation() == Connection.TRANSACTION_SERIALIZABLE) {
                transaction.useRepeatableRead(); // InnoDB's SERIALIZABLE adds locks to a query only outside auto-commit
            }
            driver.setAutoCommit(false);
            T result = executeOrCommitRest(texts, effect, statement);
            transaction.commit();
            ended = true;
            return result;
        } catch (SQLException e) {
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
     * A failure doesn't undo everything: MySQL keeps the good part of a batch or a procedure,
     * and a driver may complain about a result only after the write. The database has undone the rest.
     */
    private <T> T executeOrCommitRest(List<String> texts, Effect effect, SqlCall<T> statement) throws SQLException {
        try {
            return transaction.execute(texts, effect, statement);
        } catch (SQLException e) {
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

    /** Recognizes a procedure, or a text with several statements. {@link Batch} reports on a batch of plain statements. */
    private static boolean hasSeveralSteps(List<String> texts, Effect effect) {
        return effect == Effect.MAY_END || texts.size() == 1 && SqlTokens.statements(texts.get(0), Dialect.MYSQL).size() > 1;
    }

    /** If auto-commit stayed off, later writes would never commit. So the connection either gets it back, or is closed. */
    private void restore(boolean ended) {
        boolean restored = false;
        try {
            if (!ended) {
                loan.handle().rollback();
            }
            loan.handle().setAutoCommit(true);
            restored = true;
        } catch (SQLException e) {
            // The statement's outcome is known, and must not be hidden. The connection's next use fails.
        } finally {
            if (!restored) {
                loan.destroy();
            }
        }
    }
}

package fencepost.jdbc;

import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.sql.SQLTransactionRollbackException;
import java.util.Set;

/** Reads the errors of drivers, and makes ours. */
final class SqlErrors {
    static final String ACTIVE_TRANSACTION = "25001";
    static final String READ_ONLY_TRANSACTION = "25006";
    private static final String INVALID_TRANSACTION_STATE = "25000";
    private static final int MYSQL_NO_SUCH_PROCEDURE = 1305;
    /** These refuse a statement or a setting, such as sql_log_bin, during a transaction. */
    private static final Set<Integer> MYSQL_NOT_IN_TRANSACTION = Set.of(1179, 1192, 1679, 1685, 1694, 1766, 1929, 1953);

    private SqlErrors() {
    }

    /**
     * Wraps an error for a caller of JDBC, which cleans up only after an SQLException.
     * Its type and SQLSTATE keep Spring and Hibernate from taking it for transient, and a pool from dropping the connection.
     */
    static SQLException nonTransient(RuntimeException error) {
        String state = Refusal.of(error).map(Refusal::sqlState).orElse(INVALID_TRANSACTION_STATE);
        return new SQLNonTransientException(error.getMessage(), state, error);
    }

    /** Returns the error for a mistake in the program. */
    static SQLException misuse(String message) {
        return nonTransient(new IllegalStateException(message));
    }

    /** Tells whether the fence has made an error, and not the driver. */
    static boolean isOurs(SQLException error) {
        return error.getClass() == SQLNonTransientException.class;
    }

    static SQLException withAdvice(SQLException cause, String advice) {
        return new SQLException(cause.getMessage() + ": " + advice, cause.getSQLState(), cause.getErrorCode(), cause);
    }

    /** Names the fence in an error that only its transaction around a statement has caused. */
    static SQLException inAutoCommit(SQLException error) {
        boolean needsNoTransaction = isActiveTransaction(error) || "2D000".equals(error.getSQLState()) // a procedure commits
                || MYSQL_NOT_IN_TRANSACTION.contains(error.getErrorCode());
        return needsNoTransaction
                ? withAdvice(error, "the fence puts each statement into a transaction, so run it in FencedDataSource.unfenced") : error;
    }

    /** Names the fence in an error of its own statements. Errors that programs retry keep their class. */
    static SQLException ofGuard(SQLException error) {
        if (isOurs(error) || error instanceof SQLTransactionRollbackException || isSerializationFailure(error)
                || mayHaveEndedSession(error)) {
            return error;
        }
        return withAdvice(error, "the fence could not call the guard on this connection; "
                + "check its role and settings, or run the statement in FencedDataSource.unfenced");
    }

    /** Names the guard in the error of a session that has ended under its limit on idle time. */
    static SQLException underIdleLimit(SQLException error, String limit) {
        if (!"25P03".equals(error.getSQLState()) && !isConnectionFailure(error)) { // the server's last message can get lost
            return error;
        }
        return withAdvice(error, "fencepost's guard ends a transaction that is idle for " + limit + " if the guard's owner may not end "
                + "its session; to allow more, GRANT pg_signal_backend TO the owner of schema fencepost, and don't connect as a superuser");
    }

    static boolean isReadOnlyTransaction(SQLException error) {
        return READ_ONLY_TRANSACTION.equals(error.getSQLState());
    }

    static boolean isGuardDenied(SQLException error) {
        return "42501".equals(error.getSQLState())
                || "42000".equals(error.getSQLState()) && error.getErrorCode() != MYSQL_NO_SUCH_PROCEDURE;
    }

    static boolean isConnectionFailure(SQLException error) {
        return error.getSQLState() != null && error.getSQLState().startsWith("08");
    }

    static boolean isSerializationFailure(SQLException error) {
        return "40001".equals(error.getSQLState());
    }

    /** Tells whether a statement has failed only because a transaction is running. */
    static boolean isActiveTransaction(SQLException error) {
        return ACTIVE_TRANSACTION.equals(error.getSQLState());
    }

    /** Tells whether PostgreSQL has refused a statement only because an earlier one has failed. */
    static boolean isFailedTransaction(SQLException error) {
        return "25P02".equals(error.getSQLState());
    }

    /** Returns false if the server has answered with an ordinary error. */
    static boolean mayHaveEndedSession(SQLException error) {
        String state = error.getSQLState();
        if (state == null) {
            return true;
        }
        return switch (state) {
            case "25P03", "25P04" -> true; // PostgreSQL's transaction timeouts
            case "70100", "HY000", "S1000" -> true; // MariaDB and MySQL report a killed connection with these
            default -> state.startsWith("57P") || state.startsWith("08");
        };
    }
}

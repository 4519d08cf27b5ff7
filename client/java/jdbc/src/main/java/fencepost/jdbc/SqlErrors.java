package fencepost.jdbc;

import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.sql.SQLTransactionRollbackException;
import java.util.Set;

/** Classifies the exceptions of drivers, mostly by their SQLSTATE, and creates the fence's own exceptions. */
final class SqlErrors {
    static final String ACTIVE_TRANSACTION = "25001";
    static final String READ_ONLY_TRANSACTION = "25006";
    private static final String INVALID_TRANSACTION_STATE = "25000";
    private static final int MYSQL_NO_SUCH_PROCEDURE = 1305;
    /**
     * The error codes with which MariaDB and MySQL refuse a statement or a setting, such as sql_log_bin, during a
     * transaction.
     */
    private static final Set<Integer> MYSQL_NOT_IN_TRANSACTION = Set.of(1179, 1192, 1679, 1685, 1694, 1766, 1929, 1953);

    private SqlErrors() {
    }

    /**
     * Wraps an error in an SQLException, because callers of JDBC clean up only after those. The exception's type and
     * SQLSTATE are chosen so that Spring and Hibernate don't treat it as transient, and a pool doesn't drop the
     * connection.
     */
    static SQLException nonTransient(RuntimeException error) {
        String state = Refusal.of(error).map(Refusal::sqlState).orElse(INVALID_TRANSACTION_STATE);
        return new SQLNonTransientException(error.getMessage(), state, error);
    }

    /** Returns the error for a mistake in the program. */
    static SQLException misuse(String message) {
        return nonTransient(new IllegalStateException(message));
    }

    /**
     * Reports whether the fence created this exception, judging by its exact class. A subclass counts as the driver's.
     */
    static boolean isOurs(SQLException error) {
        return error.getClass() == SQLNonTransientException.class;
    }

    static SQLException withAdvice(SQLException cause, String advice) {
        return new SQLException(cause.getMessage() + ": " + advice, cause.getSQLState(), cause.getErrorCode(), cause);
    }

    /** Adds advice to an error that occurred only because the fence wrapped an auto-commit statement in a transaction. */
    static SQLException inAutoCommit(SQLException error) {
        boolean needsNoTransaction = isActiveTransaction(error) || "2D000".equals(error.getSQLState()) // a procedure commits
                || MYSQL_NOT_IN_TRANSACTION.contains(error.getErrorCode());
        return needsNoTransaction
                ? withAdvice(error, "the fence puts each statement into a transaction, so run it in FencedDataSource.unfenced") : error;
    }

    /**
     * Adds advice to an error from the fence's own statements. Three kinds are returned unchanged: errors that the
     * fence has created, errors that applications retry (which must keep their class), and errors that may mean a
     * terminated session.
     */
    static SQLException ofGuard(SQLException error) {
        if (isOurs(error) || error instanceof SQLTransactionRollbackException || isSerializationFailure(error)
                || mayHaveEndedSession(error)) {
            return error;
        }
        return withAdvice(error, "the fence could not call the guard on this connection; "
                + "check its role and settings, or run the statement in FencedDataSource.unfenced");
    }

    /** Adds advice to an error that may mean that the guard's limit on idle time has terminated the database session. */
    static SQLException underIdleLimit(SQLException error, String limit) {
        // 25P03 is PostgreSQL's idle-in-transaction timeout. If that message gets lost, the driver reports a connection
        // failure.
        if (!"25P03".equals(error.getSQLState()) && !isConnectionFailure(error)) {
            return error;
        }
        return withAdvice(error, "fencepost's guard ends a transaction that is idle for " + limit + " if the guard's owner may not end "
                + "its session; to allow more, GRANT pg_signal_backend TO the owner of schema fencepost, and don't connect as a superuser");
    }

    static boolean isReadOnlyTransaction(SQLException error) {
        return READ_ONLY_TRANSACTION.equals(error.getSQLState());
    }

    /** Reports whether a call of the guard has failed because the user lacks the privilege for it. */
    static boolean isGuardDenied(SQLException error) {
        // 42501 is PostgreSQL's "insufficient privilege". MariaDB and MySQL report 42000 both for a missing privilege
        // and for a missing procedure, so there the error code decides.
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

    /**
     * Reports whether the error may mean that the database session is terminated, rather than that just one statement
     * has failed.
     */
    static boolean mayHaveEndedSession(SQLException error) {
        String state = error.getSQLState();
        if (state == null) {
            return true;
        }
        return switch (state) {
            case "25P03", "25P04" -> true; // PostgreSQL's transaction timeouts
            case "70100", "HY000", "S1000" -> true; // MariaDB and MySQL report a killed connection with these
            // 57P: PostgreSQL has terminated the session or is shutting down. 08: the connection has failed.
            default -> state.startsWith("57P") || state.startsWith("08");
        };
    }
}

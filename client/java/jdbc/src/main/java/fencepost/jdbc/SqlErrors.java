package fencepost.jdbc;

import java.sql.SQLException;
import java.sql.SQLNonTransientException;

/** Reads the errors of drivers, and makes ours. */
final class SqlErrors {
    static final String ACTIVE_TRANSACTION = "25001";
    static final String READ_ONLY_TRANSACTION = "25006";
    private static final String INVALID_TRANSACTION_STATE = "25000";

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

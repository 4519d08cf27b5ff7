package fencepost.jdbc;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/**
 * Asks the database about the state of a connection's transaction.
 *
 * <p>At REPEATABLE READ and above, a transaction's first query takes its <i>snapshot</i>, which fixes the data that it
 * sees. No method here takes the snapshot, unless its comment says so.
 */
record ServerState(Connection driver, Dialect dialect) {
    /**
     * A write that changes nothing, commits nothing and needs no privilege. Whether it fails shows if the transaction
     * is read-only. MySQL's read-only variable can't show that, since it holds only the session's default.
     */
    private static final String MYSQL_EMPTY_WRITE = "DROP TEMPORARY TABLE IF EXISTS fencepost_no_such_table";
    /** The SQLSTATE with which MySQL's driver itself refuses a write on a read-only connection. */
    private static final String CONNECTOR_J_REFUSAL = "S1009";

    /** Tells whether PostgreSQL uses one snapshot for the whole transaction. */
    boolean isAboveReadCommitted() throws SQLException {
        String level = show("transaction_isolation");
        return level.equals("repeatable read") || level.equals("serializable");
    }

    /**
     * Reports whether a transaction is running.
     *
     * <p>In MariaDB and MySQL, this tries SET TRANSACTION READ ONLY, which fails during a transaction. If it succeeds,
     * it has the side effect that the next transaction is read-only. In PostgreSQL, the answer is always true, because
     * the driver would begin a transaction for any query.
     */
    boolean isRunning() throws SQLException {
        return dialect == Dialect.POSTGRES || failsWith(SqlErrors.ACTIVE_TRANSACTION, "SET TRANSACTION READ ONLY");
    }

    /**
     * Reports whether a PostgreSQL connection is outside any transaction, without beginning one. It relies on the
     * driver refusing setReadOnly during a transaction.
     */
    static boolean isIdle(Connection physical) {
        try {
            physical.setReadOnly(physical.isReadOnly());
            return true;
        } catch (SQLException e) {
            // Any other error is ignored here. The next statement will meet it, and so report it to the pool.
            return !SqlErrors.isActiveTransaction(e);
        }
    }

    /**
     * Reports whether PostgreSQL's search path affects what a resource means. That is so if several schemas have a
     * table with the resource's name, and one of these tables is protected. This query takes the snapshot.
     */
    boolean dependsOnSchema(List<String> resources) throws SQLException {
        // A table is protected if it has a trigger whose function is in the schema fencepost.
        String query = "SELECT 1 FROM pg_catalog.pg_class c JOIN pg_catalog.pg_class twin ON twin.relname = c.relname AND twin.oid <> c.oid"
                + " JOIN pg_catalog.pg_trigger t ON t.tgrelid = c.oid JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid"
                + " WHERE c.relname = ANY (?::name[]) AND p.pronamespace = pg_catalog.to_regnamespace('fencepost') LIMIT 1";
        try (PreparedStatement statement = driver.prepareStatement(query)) {
            // A resource such as "orders/7" belongs to the table before the slash.
            statement.setArray(1, driver.createArrayOf("text", resources.stream().map(name -> name.split("/", 2)[0]).toArray()));
            return statement.executeQuery().next();
        }
    }

    /** Reports whether the database refuses writes in the current transaction. */
    boolean isReadOnly() throws SQLException {
        if (dialect == Dialect.POSTGRES) {
            return show("transaction_read_only").equals("on");
        }
        try {
            return failsWith(SqlErrors.READ_ONLY_TRANSACTION, MYSQL_EMPTY_WRITE);
        } catch (SQLException e) {
            if (!CONNECTOR_J_REFUSAL.equals(e.getSQLState())) {
                throw e;
            }
        }
        // MySQL's driver refuses to send a DROP on a read-only connection, so send it inside a PREPARE.
        if (failsWith(SqlErrors.READ_ONLY_TRANSACTION, "PREPARE fencepost_probe FROM '" + MYSQL_EMPTY_WRITE + "'")) {
            return true;
        }
        try {
            return failsWith(SqlErrors.READ_ONLY_TRANSACTION, "EXECUTE fencepost_probe");
        } finally {
            Guard.execute(driver, "DEALLOCATE PREPARE fencepost_probe");
        }
    }

    private String show(String setting) throws SQLException {
        return value("SHOW " + setting);
    }

    /** Runs a query, and returns the first column of its first row. */
    String value(String query) throws SQLException {
        try (Statement statement = driver.createStatement(); ResultSet rows = statement.executeQuery(query)) {
            rows.next();
            return rows.getString(1);
        }
    }

    /** Runs the SQL, and reports whether it fails with the given SQLSTATE. Any other error is thrown. */
    private boolean failsWith(String state, String sql) throws SQLException {
        try {
            Guard.execute(driver, sql);
            return false;
        } catch (SQLException e) {
            if (state.equals(e.getSQLState())) {
                return true;
            }
            throw e;
        }
    }
}

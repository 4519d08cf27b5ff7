package fencepost.jdbc;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/** Asks the database about a connection's transaction. No question takes a snapshot, unless it says so. */
record ServerState(Connection driver, Dialect dialect) {
    /** The variable for read-only shows only the session's default. This needs no privilege, and neither changes nor commits anything. */
    private static final String MYSQL_EMPTY_WRITE = "DROP TEMPORARY TABLE IF EXISTS fencepost_no_such_table";
    private static final String CONNECTOR_J_REFUSAL = "S1009";

    /** Tells whether PostgreSQL uses one snapshot for the whole transaction. */
    boolean isAboveReadCommitted() throws SQLException {
        String level = show("transaction_isolation");
        return level.equals("repeatable read") || level.equals("serializable");
    }

    /** MariaDB and MySQL refuse to configure the next transaction while one runs. PostgreSQL's driver begins one for any question. */
    boolean isRunning() throws SQLException {
        return dialect == Dialect.POSTGRES || failsWith(SqlErrors.ACTIVE_TRANSACTION, "SET TRANSACTION READ ONLY");
    }

    /** Tells whether PostgreSQL has no transaction, without beginning one. The driver refuses this call during a transaction. */
    static boolean isIdle(Connection physical) {
        try {
            physical.setReadOnly(physical.isReadOnly());
            return true;
        } catch (SQLException e) {
            return !SqlErrors.isActiveTransaction(e); // the next statement reports any other error to the pool
        }
    }

    /** Tells whether several of PostgreSQL's schemas have a table with a resource's name, and one is protected. This takes a snapshot. */
    boolean dependsOnSchema(List<String> resources) throws SQLException {
        String query = "SELECT 1 FROM pg_catalog.pg_class c JOIN pg_catalog.pg_class twin ON twin.relname = c.relname AND twin.oid <> c.oid"
                + " JOIN pg_catalog.pg_trigger t ON t.tgrelid = c.oid JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid"
                + " WHERE c.relname = ANY (?::name[]) AND p.pronamespace = pg_catalog.to_regnamespace('fencepost') LIMIT 1";
        try (PreparedStatement statement = driver.prepareStatement(query)) {
            statement.setArray(1, driver.createArrayOf("text", resources.stream().map(name -> name.split("/", 2)[0]).toArray()));
            return statement.executeQuery().next();
        }
    }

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
        // MySQL's driver sends no DROP on a read-only connection.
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

    String value(String query) throws SQLException {
        try (Statement statement = driver.createStatement(); ResultSet rows = statement.executeQuery(query)) {
            rows.next();
            return rows.getString(1);
        }
    }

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

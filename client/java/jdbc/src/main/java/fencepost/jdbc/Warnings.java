package fencepost.jdbc;

import java.sql.SQLException;
import java.sql.SQLWarning;

/**
 * Keeps the warnings of a statement that ran in auto-commit mode. The drivers for MariaDB and MySQL fetch warnings on
 * demand, and the commit that {@link AutoCommit} sends after the statement would erase them.
 */
final class Warnings {
    /** The saved warnings of the latest statement, or null if the driver's answer applies. */
    private SQLWarning kept;

    void keep(SQLWarning warnings) {
        kept = warnings;
    }

    void forget() {
        kept = null;
    }

    /**
     * Handles getWarnings and clearWarnings, as named by {@code method}. {@code driver} makes the same call on the
     * driver.
     */
    Object handle(String method, SqlCall<Object> driver) throws SQLException {
        Object result = driver.call();
        if (method.equals("clearWarnings")) {
            forget();
        }
        return kept == null ? result : kept;
    }
}

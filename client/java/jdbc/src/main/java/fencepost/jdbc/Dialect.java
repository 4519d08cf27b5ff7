package fencepost.jdbc;

import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.util.List;
import java.util.Locale;

/** The supported databases, with the SQL by which the fence calls the guard in each of them. */
enum Dialect {
    POSTGRES, MYSQL, MARIADB;

    /**
     * Gives the transaction an idle limit of 24 hours if it has none, so that the job may pause in it. In a transaction
     * without a limit, the guard would set one: the much shorter takeover timeout.
     *
     * <p>If a new holder would be unable to terminate this session, the guard still lowers any longer limit to the
     * takeover timeout.
     */
    private static final String MAY_IDLE = "CASE pg_catalog.current_setting('idle_in_transaction_session_timeout') WHEN '0' "
            + "THEN pg_catalog.set_config('idle_in_transaction_session_timeout', '24h', true) END";

    private static final String IDLE_LIMIT = "pg_catalog.current_setting('idle_in_transaction_session_timeout')";

    /**
     * The start of a CASE expression that skips the guard in a read-only transaction that has written nothing. A
     * replica, a pool or a setting can make a transaction read-only without the fence's knowledge. Skipping is safe,
     * because PostgreSQL doesn't let a transaction become writable after its first query.
     */
    private static final String UNLESS_READ_ONLY = "CASE WHEN pg_catalog.current_setting('transaction_read_only') = 'on' "
            + "AND pg_catalog.txid_current_if_assigned() IS NULL THEN NULL ";

    /**
     * The rest of that CASE expression: the body of the SQL function fencepost_guard_concurrent, the variant of the
     * guard that lets transactions with the same token run concurrently. It first tries fencepost.reenter, a fast path
     * for a session that has made the same call before, and otherwise calls the full guard. Inlining the body in a
     * prepared statement saves a call of PL/pgSQL.
     */
    private static final String CONCURRENT =
            "WHEN NOT fencepost.reenter(resource, lease, token, current_user, pg_catalog.current_schemas(false)) "
            + "THEN fencepost.guard(resource, lease, token, true) END";

    static Dialect of(Connection connection) throws SQLException {
        DatabaseMetaData database = connection.getMetaData();
        String product = database.getDatabaseProductName();
        return switch (product) {
            case "PostgreSQL" -> POSTGRES;
            case "MariaDB" -> MARIADB;
            case "MySQL" -> database.getDatabaseProductVersion().contains("MariaDB") ? MARIADB : MYSQL;
            default -> throw new GuardSetupException(product + " can't be fenced: use PostgreSQL, MySQL or MariaDB", null);
        };
    }

    /**
     * Returns the statements that can guard a resource, the preferred one first. The second is the fallback for a
     * database whose guard was installed by fencepost 0.1.0, and for a MySQL user who may call only fencepost_guard.
     */
    List<String> guardCalls() {
        if (this == POSTGRES) {
            // The fallback needs no preparation, so it has the SQL expression NULL in that place.
            return List.of(postgresCall(MAY_IDLE, CONCURRENT), postgresCall("NULL", "ELSE fencepost_guard(resource, lease, token) END"));
        }
        return List.of("CALL fencepost_guard_concurrent(?, ?, ?)", "CALL fencepost_guard(?, ?, ?)");
    }

    /**
     * Builds PostgreSQL's guard query, whose parameters are a resource, the lease name and the token. The query also
     * returns the {@link Target}, and the idle limit before and after the guard, which shows whether the guard has
     * imposed one.
     *
     * @param preparation an expression to evaluate before the guard
     * @param guard the end of the CASE expression that UNLESS_READ_ONLY begins
     */
    private static String postgresCall(String preparation, String guard) {
        return "SELECT " + Target.POSTGRES_COLUMNS + ", " + preparation + ", " + IDLE_LIMIT + " AS idle_before, " + UNLESS_READ_ONLY + guard
                + ", " + IDLE_LIMIT + " AS idle_after FROM (VALUES (?, ?, ?)) holder (resource, lease, token)";
    }

    /**
     * Reports whether the error means that the guard's function or procedure doesn't exist. MariaDB and MySQL give the
     * same SQLSTATE if the user may not call it.
     */
    boolean isMissingCall(SQLException error) {
        String state = error.getSQLState();
        if (this == POSTGRES) {
            return "42883".equals(state) || "3F000".equals(state); // no such function; no such schema
        }
        return "42000".equals(state);
    }

    GuardSetupException notInstalled(SQLException cause) {
        String name = name().toLowerCase(Locale.ROOT);
        String advice = this == POSTGRES
                ? "psql DATABASE`"
                : name + " DATABASE`, and grant this user EXECUTE on fencepost_guard_concurrent";
        return new GuardSetupException(
                "the guard is not installed in this database: run `fencepost guard sql --dialect " + name + " | " + advice, cause);
    }

    /**
     * Returns the SQL that begins a read-only transaction. The database then refuses writes, whether or not the driver
     * enforces JDBC's read-only flag.
     */
    String beginReadOnly() {
        // PostgreSQL lets a transaction become writable until its first query, so this is a query.
        return this == POSTGRES
                ? "SELECT " + Target.POSTGRES_COLUMNS + ", pg_catalog.set_config('transaction_read_only', 'on', true)"
                : "START TRANSACTION READ ONLY";
    }
}

package fencepost.jdbc;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/** The SQL statement that calls the guard in one database, with the resources, lease name and token to pass to it. */
record Guard(Dialect dialect, String call, List<String> resources, String lease, long token) {
    /** The maximum number of attempts at a transaction whose guard keeps failing with serialization failures. */
    static final int ATTEMPTS = 6;

    /** The result of {@link #enter}: the guard call that worked, and the target on which it ran. */
    record Entry(Guard guard, Target target) { }

    /**
     * What PostgreSQL's guard query returns. For the other databases, both fields are null.
     *
     * @param idleLimit the limit on idle time that the guard has imposed, such as "10s", or null
     */
    record Report(Target target, String idleLimit) { }

    /**
     * Calls the guard in a transaction of its own, using the first of {@link Dialect#guardCalls} that the database has.
     * It commits if {@code commit} is true, and otherwise rolls back.
     *
     * @param schemas the search path for that transaction, or empty for the connection's own
     */
    static Entry enter(Connection connection, String schemas, List<String> resources, String lease, long token, boolean commit)
            throws SQLException {
        Dialect dialect = Dialect.of(connection);
        SQLException missing = null;
        for (String call : dialect.guardCalls()) {
            Guard guard = new Guard(dialect, call, resources, lease, token);
            try {
                return new Entry(guard, guard.runWithRetries(connection, schemas, commit));
            } catch (SQLException e) {
                if (!dialect.isMissingCall(e)) {
                    throw e;
                }
                missing = e;
            }
        }
        throw dialect.notInstalled(missing);
    }

    /** Guards each resource in the connection's transaction. */
    Report run(Connection connection) throws SQLException {
        Report report = new Report(null, null);
        try (PreparedStatement statement = connection.prepareStatement(call)) {
            for (String resource : resources) {
                statement.setString(1, resource);
                statement.setString(2, lease);
                statement.setLong(3, token);
                statement.execute();
                // The report is read only from the call for the first resource.
                if (dialect == Dialect.POSTGRES && report.target() == null) {
                    report = readReport(statement.getResultSet());
                }
            }
        }
        return report;
    }

    /**
     * Reads the guard query's row. It has the idle limit from before and after the guard: if they differ, the guard set
     * one.
     */
    private static Report readReport(ResultSet rows) throws SQLException {
        rows.next();
        String idleLimit = rows.getString("idle_after");
        return new Report(Target.read(rows), idleLimit.equals(rows.getString("idle_before")) ? null : idleLimit);
    }

    private Target runWithRetries(Connection connection, String schemas, boolean commit) throws SQLException {
        for (int attempt = 1; ; attempt++) {
            try {
                return runAlone(connection, schemas, commit);
            } catch (SQLException e) {
                if (!SqlErrors.isSerializationFailure(e) || attempt == ATTEMPTS) {
                    throw e;
                }
            }
        }
    }

    /** Runs the guard in a transaction of its own, and then restores the connection's auto-commit mode. */
    private Target runAlone(Connection connection, String schemas, boolean commit) throws SQLException {
        boolean autoCommit = connection.getAutoCommit();
        try {
            connection.setAutoCommit(false);
            if (dialect == Dialect.POSTGRES) {
                execute(connection, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE");
                useSchemas(connection, schemas);
            }
            Report report = run(connection);
            Target target = dialect == Dialect.POSTGRES ? report.target() : Target.ofMySql(connection, Target.addressOf(connection));
            if (commit) {
                connection.commit();
            } else {
                connection.rollback();
            }
            connection.setAutoCommit(autoCommit);
            return target;
        } catch (SQLException | RuntimeException | Error e) {
            try {
                connection.rollback();
                connection.setAutoCommit(autoCommit);
            } catch (SQLException cleanup) {
                e.addSuppressed(cleanup);
                // The connection's state is unknown, so close it without a commit.
                Pool.abort(connection);
            }
            throw e;
        }
    }

    /**
     * Sets PostgreSQL's search path for this transaction. {@code schemas} is an array literal, or empty to change
     * nothing.
     */
    private static void useSchemas(Connection connection, String schemas) throws SQLException {
        if (schemas.isEmpty()) {
            return;
        }
        try (PreparedStatement statement = connection.prepareStatement("SELECT pg_catalog.set_config('search_path', "
                + "coalesce(pg_catalog.string_agg(pg_catalog.quote_ident(s), ','), ''), true) FROM pg_catalog.unnest(?::text[]) s")) {
            statement.setString(1, schemas);
            statement.execute();
        }
    }

    static void execute(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
        }
    }
}

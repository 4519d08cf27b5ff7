package fencepost.jdbc;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/**
 * The database and search path that a connection uses. A routing data source has several targets, each with its own
 * watermarks.
 *
 * @param database identifies the server and the database
 * @param schemas PostgreSQL's search path, which decides what the name of a protected table means; empty in MariaDB and
 * MySQL
 * @param replica whether the server refuses writes
 */
record Target(String database, String schemas, boolean replica) {
    /**
     * PostgreSQL's expressions for the three fields. The server is identified by the time at which it started. The
     * fence's first query in each transaction includes these expressions, which saves a round trip.
     */
    static final String POSTGRES_COLUMNS = "pg_catalog.concat_ws(' ', "
            + "pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()), pg_catalog.current_database()), "
            + "pg_catalog.current_schemas(false)::text, pg_catalog.pg_is_in_recovery()";

    // The same three fields in MariaDB and MySQL. This query uses no table, so it begins no transaction. Newer versions
    // of MariaDB return read_only as a word, such as OFF.
    private static final String MYSQL_QUERY = "SELECT CONCAT_WS(' ', @@hostname, @@port, @@server_id, HEX(DATABASE())), '', "
            + "CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only LIMIT 1";

    static Target ofPostgres(Connection connection) throws SQLException {
        return query(connection, "SELECT " + POSTGRES_COLUMNS);
    }

    /**
     * Queries the target. The connection's address becomes part of it, because two containers may have the same host
     * name.
     */
    static Target ofMySql(Connection connection, String address) throws SQLException {
        Target reported = query(connection, MYSQL_QUERY);
        return new Target(address + " " + reported.database, reported.schemas, reported.replica);
    }

    /** Returns the connection's URL without its options. */
    static String addressOf(Connection connection) throws SQLException {
        String url = String.valueOf(connection.getMetaData().getURL());
        return url.split("\\?")[0];
    }

    static Target query(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement(); ResultSet rows = statement.executeQuery(sql)) {
            rows.next();
            return read(rows);
        }
    }

    static Target read(ResultSet row) throws SQLException {
        return new Target(row.getString(1), row.getString(2), row.getBoolean(3));
    }
}

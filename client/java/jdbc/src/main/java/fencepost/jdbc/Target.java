package fencepost.jdbc;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/**
 * Where a connection leads. A routing data source has several targets, each with its own watermarks.
 *
 * @param database identifies the server and the database
 * @param schemas PostgreSQL's search path, which decides what the name of a protected table means
 * @param replica whether the server refuses writes
 */
record Target(String database, String schemas, boolean replica) {
    /** The first query of each transaction returns these, which saves a round trip. */
    static final String POSTGRES_COLUMNS = "pg_catalog.concat_ws(' ', "
            + "pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()), pg_catalog.current_database()), "
            + "pg_catalog.current_schemas(false)::text, pg_catalog.pg_is_in_recovery()";

    // It uses no table, so it begins no transaction. Newer versions of MariaDB give read_only as a word.
    private static final String MYSQL_QUERY = "SELECT CONCAT_WS(' ', @@hostname, @@port, @@server_id, HEX(DATABASE())), '', "
            + "CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only LIMIT 1";

    static Target ofPostgres(Connection connection) throws SQLException {
        return query(connection, "SELECT " + POSTGRES_COLUMNS);
    }

    /** Needs the connection's address, because two containers may have one host name. */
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

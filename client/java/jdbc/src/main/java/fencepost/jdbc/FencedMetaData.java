package fencepost.jdbc;

import java.lang.reflect.Method;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;

/**
 * The proxy of a connection's metadata. Without it, the application could get the unfenced connection from the
 * metadata's getConnection, or through its result sets.
 */
final class FencedMetaData extends Forwarder<DatabaseMetaData> {
    private final FencedConnection connection;

    FencedMetaData(FencedConnection connection, DatabaseMetaData target) {
        super(connection.session, DatabaseMetaData.class, target);
        this.connection = connection;
    }

    @Override
    Object handle(Method method, Object[] args) throws SQLException {
        if (method.getName().equals("getConnection")) {
            return connection.proxy();
        }
        // Call the real metadata, and put a proxy around the result if it is a result set. That has no statement
        // (null).
        return FencedResultSet.wrap(connection, null, method, forward(method, args));
    }
}

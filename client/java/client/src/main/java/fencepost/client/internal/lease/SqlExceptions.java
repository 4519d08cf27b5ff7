package fencepost.client.internal.lease;

import java.util.Optional;

/** Recognizes an SQLException by the name of its class, because the client must run without the module java.sql. */
final class SqlExceptions {
    private SqlExceptions() { }

    static boolean isSqlException(Throwable error) {
        return sqlExceptionClass(error).isPresent();
    }

    /**
     * Returns whether the error is an SQLException whose SQLSTATE is of class 08 ("connection exception"), or missing,
     * as when a pool reports a closed connection.
     */
    static boolean hasConnectionState(Throwable error) {
        Optional<Class<?>> type = sqlExceptionClass(error);
        if (type.isEmpty()) {
            return false;
        }
        try {
            String state = (String) type.get().getMethod("getSQLState").invoke(error);
            return state == null || state.isEmpty() || state.startsWith("08");
        } catch (ReflectiveOperationException _) {
            return false;
        }
    }

    /** Returns the class java.sql.SQLException, if the error is an instance of it. */
    private static Optional<Class<?>> sqlExceptionClass(Throwable error) {
        for (Class<?> type = error.getClass(); type != null; type = type.getSuperclass()) {
            if (type.getName().equals("java.sql.SQLException")) {
                return Optional.of(type);
            }
        }
        return Optional.empty();
    }
}

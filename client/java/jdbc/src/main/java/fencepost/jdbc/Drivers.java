package fencepost.jdbc;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;

/** Calls public methods of JDBC drivers, pools and ShedLock by reflection, because this module depends on none of them. */
final class Drivers {
    // Each of these classes is null if the application doesn't have its library.
    private final Class<?> postgres = find("org.postgresql.PGConnection");
    private final Class<?> autosave = find("org.postgresql.jdbc.AutoSave");
    private final Class<?> hikari = find("com.zaxxer.hikari.HikariDataSource");
    private final Class<?> tomcat = find("org.apache.tomcat.jdbc.pool.PooledConnection");
    private final Class<?> lockAssert = find("net.javacrumbs.shedlock.core.LockAssert");
    private final List<Class<?>> connectionTypes =
            Stream.of(postgres, find("org.mariadb.jdbc.Connection"), find("com.mysql.cj.jdbc.JdbcConnection"))
                    .filter(Objects::nonNull).toList();

    /** Loads a class by its name. It returns null if the application doesn't have the class. */
    private static Class<?> find(String name) {
        for (ClassLoader loader : new ClassLoader[] {Thread.currentThread().getContextClassLoader(), Drivers.class.getClassLoader()}) {
            try {
                // false: don't initialize the class.
                return Class.forName(name, false, loader);
            } catch (ClassNotFoundException | LinkageError e) {
                // The next loader may have it.
            }
        }
        return null;
    }

    /**
     * Returns the driver's own connection behind a <i>handle</i>, the wrapper that a pool hands out. It unwraps the
     * handle only once, and returns null if that is not enough.
     *
     * <p>Some handles are lazy proxies, which get a real connection only when they are first used. Unlike
     * {@link #physical}, this method doesn't make them connect.
     */
    Connection peek(Connection handle) {
        Connection inner = unwrap(handle, Connection.class);
        return connectionTypes.stream().anyMatch(type -> type.isInstance(inner)) ? inner : null;
    }

    /** Returns the driver's connection, or the innermost wrapper that can be reached. */
    Connection physical(Connection handle) {
        for (Class<?> type : connectionTypes) {
            if (unwrap(handle, type) instanceof Connection connection) {
                return connection;
            }
        }
        return Objects.requireNonNullElse(unwrap(handle, Connection.class), handle);
    }

    /** Returns the object of that type behind the handle, or null if unwrapping fails. */
    private static <T> T unwrap(Connection handle, Class<T> type) {
        try {
            return type.cast(handle.unwrap(type));
        } catch (SQLException | RuntimeException e) {
            return null;
        }
    }

    /**
     * Reports whether {@link #evict} works for this connection, which requires both the pool and the handle to be
     * HikariCP's.
     */
    boolean canEvict(DataSource pool, Connection handle) {
        return hikari != null && hikari.isInstance(pool) && handle.getClass().getName().startsWith(hikari.getPackageName());
    }

    /** Makes HikariCP close a returned connection as soon as nobody uses it. */
    void evict(DataSource pool, Connection closedHandle) throws ReflectiveOperationException {
        hikari.getMethod("evictConnection", Connection.class).invoke(pool, closedHandle);
    }

    /**
     * Makes a pool notice that a borrowed connection has been aborted. Tomcat's pool is told directly. Most others
     * learn it from a failed statement, so this runs one.
     */
    void reportAborted(Connection handle) {
        try {
            Object pooled = tomcat == null ? null : unwrap(handle, tomcat);
            if (pooled != null) {
                tomcat.getMethod("setDiscarded", boolean.class).invoke(pooled, true);
            }
            Guard.execute(handle, "SELECT 1");
        } catch (SQLException | ReflectiveOperationException e) {
            // The statement is meant to fail.
        }
    }

    /**
     * Runs a statement so that PostgreSQL's driver can prepare it again if its table has changed. The driver does that
     * automatically in auto-commit mode. In a transaction it needs a savepoint, so this turns on its autosave option.
     */
    <T> T withReprepare(Connection physical, SqlCall<T> statement) throws SQLException {
        if (autosave == null || !postgres.isInstance(physical)) {
            return statement.call();
        }
        try {
            Method set = postgres.getMethod("setAutosave", autosave);
            Object before = postgres.getMethod("getAutosave").invoke(physical);
            // With CONSERVATIVE, the driver sets a savepoint before the statement. It rolls back to that savepoint only
            // to prepare an outdated statement again.
            set.invoke(physical, autosave.getField("CONSERVATIVE").get(null));
            try {
                return statement.call();
            } finally {
                set.invoke(physical, before);
            }
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("the fence can't call PGConnection.setAutosave", e);
        }
    }

    /** Tells whether ShedLock is running a job on this thread. */
    boolean isInShedLockJob() {
        if (lockAssert == null) {
            return false;
        }
        try {
            lockAssert.getMethod("assertLocked").invoke(null);
            return true;
        } catch (InvocationTargetException notLocked) {
            return false;
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("the fence can't call LockAssert.assertLocked", e);
        }
    }
}

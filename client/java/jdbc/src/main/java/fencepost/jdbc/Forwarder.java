package fencepost.jdbc;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;
import java.util.List;

/**
 * The base class of the proxies around a driver's connections, statements, result sets and metadata. Dynamic proxies
 * save hundreds of methods that would only forward, and they also cover methods that a later JDBC version adds.
 */
abstract class Forwarder<T> implements InvocationHandler {
    /** The state of the connection to which the wrapped object belongs. It fences that connection's transactions. */
    final Session session;
    /** The object of the driver or pool that the proxy wraps. */
    final T target;
    private final Class<? extends T> type;
    private T proxy;

    Forwarder(Session session, Class<? extends T> type, T target) {
        this.session = session;
        this.type = type;
        this.target = target;
    }

    /** Handles a method of the JDBC interface. */
    abstract Object handle(Method method, Object[] args) throws SQLException;

    final T proxy() {
        if (proxy == null) {
            proxy = type.cast(Proxy.newProxyInstance(Forwarder.class.getClassLoader(), new Class<?>[] {type}, this));
        }
        return proxy;
    }

    @Override
    public final Object invoke(Object self, Method method, Object[] args) throws SQLException {
        return switch (method.getName()) {
            case "equals" -> self == args[0];
            case "hashCode" -> System.identityHashCode(self);
            case "unwrap" -> unwrap(self, method, args);
            case "isWrapperFor" -> ((Class<?>) args[0]).isInstance(target) || (Boolean) call(method, args);
            // In PostgreSQL, a Blob or Clob can write to the database without a statement, so the session must know of
            // it.
            case "getBlob", "getClob", "setBlob", "setClob" -> {
                session.exposeLargeObject();
                yield handle(method, args);
            }
            default -> handle(method, args);
        };
    }

    /**
     * Handles unwrap. Through an object behind the proxy, the application can do two things unseen: leave settings or
     * locks on the connection (markChanged), and write (markExposed). So this records both in the session.
     */
    private Object unwrap(Object self, Method method, Object[] args) throws SQLException {
        Class<?> wanted = (Class<?>) args[0];
        if (wanted.isInstance(self)) {
            return self;
        }
        Object unwrapped = wanted.isInstance(target) ? target : call(method, args);
        session.markChanged();
        session.markExposed();
        return unwrapped;
    }

    /**
     * Calls the wrapped object, and passes an SQLException to the session. If the error is a refusal or the connection
     * is dead, the session rolls the fenced transaction back, and may return a more precise exception to throw.
     */
    final Object forward(Method method, Object[] args) throws SQLException {
        try {
            return call(method, args);
        } catch (SQLException e) {
            // A method that declares only a subclass of SQLException, such as setClientInfo, must keep its exception.
            throw declares(method, SQLException.class) ? session.explain(e) : e;
        }
    }

    private static boolean declares(Method method, Class<?> exception) {
        return List.of(method.getExceptionTypes()).contains(exception);
    }

    /** Calls the wrapped object, and throws its exceptions unchanged. */
    final Object call(Method method, Object[] args) throws SQLException {
        try {
            return method.invoke(target, args);
        } catch (IllegalAccessException e) {
            throw new IllegalStateException(e);
        } catch (InvocationTargetException e) {
            Throwable cause = e.getCause();
            if (cause instanceof SQLException sql) {
                throw sql;
            } else if (cause instanceof RuntimeException runtime) {
                throw runtime;
            } else if (cause instanceof Error error) {
                throw error;
            }
            throw new UndeclaredThrowableException(cause);
        }
    }
}

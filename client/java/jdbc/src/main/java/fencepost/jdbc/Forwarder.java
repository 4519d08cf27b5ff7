package fencepost.jdbc;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;
import java.util.List;

/**
 * The base of the proxies for a driver's objects. Proxies spare us hundreds of methods that only forward,
 * and they cover those that a later JDBC adds.
 */
abstract class Forwarder<T> implements InvocationHandler {
    final Session session;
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
            case "getBlob", "getClob", "setBlob", "setClob" -> {
                session.exposeLargeObject();
                yield handle(method, args);
            }
            default -> handle(method, args);
        };
    }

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

    /** Calls the target, and lets the transaction react to an error. */
    final Object forward(Method method, Object[] args) throws SQLException {
        try {
            return call(method, args);
        } catch (SQLException e) {
            throw declares(method, SQLException.class) ? session.explain(e) : e;
        }
    }

    private static boolean declares(Method method, Class<?> exception) {
        return List.of(method.getExceptionTypes()).contains(exception);
    }

    /** Calls the target, and does nothing else. */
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

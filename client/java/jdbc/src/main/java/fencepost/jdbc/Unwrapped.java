package fencepost.jdbc;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.SQLException;
import java.sql.Wrapper;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/** The proxy of a driver's own interface, such as PGConnection. JDBC's methods stay fenced, and the driver's go to the driver. */
final class Unwrapped implements InvocationHandler {
    /** These methods of the drivers can write past the fence, or return an object that can. So can those that return a JDBC object. */
    private static final Set<String> BYPASSES = Set.of(
            "getCopyAPI", "getLargeObjectAPI", "getFastpathAPI", "getQueryExecutor", "execSQLUpdate", "executeWithFlags", "getSession");

    private final Forwarder<?> fenced;
    private final Object target;

    private Unwrapped(Forwarder<?> fenced, Object target) {
        this.fenced = fenced;
        this.target = target;
    }

    /** Returns what the program gets for a driver's object that it has unwrapped. A class can't have a proxy. */
    static Object of(Forwarder<?> fenced, Class<?> wanted, Object target) throws SQLException {
        if (!wanted.isInterface() || !fenced.session.isFenced()) {
            fenced.session.exposeDriver("unwrap(" + wanted.getName() + ")");
            return target;
        }
        Set<Class<?>> interfaces = new LinkedHashSet<>(Set.of(wanted));
        for (Class<?> type = target.getClass(); type != null; type = type.getSuperclass()) {
            interfaces.addAll(List.of(type.getInterfaces())); // programs cast the result
        }
        interfaces.removeIf(type -> !Modifier.isPublic(type.getModifiers()));
        ClassLoader loader = target.getClass().getClassLoader();
        return Proxy.newProxyInstance(loader, interfaces.toArray(Class<?>[]::new), new Unwrapped(fenced, target));
    }

    @Override
    public Object invoke(Object self, Method method, Object[] args) throws Throwable {
        Method standard = standardMethod(method);
        if (standard != null) {
            return fenced.invoke(self, standard, args);
        }
        if (BYPASSES.contains(method.getName()) || Wrapper.class.isAssignableFrom(method.getReturnType())) {
            exposeDriver(method);
        }
        try {
            return method.invoke(target, args);
        } catch (InvocationTargetException e) {
            throw e.getCause();
        }
    }

    private void exposeDriver(Method method) throws SQLException {
        try {
            fenced.session.exposeDriver(method.getName());
        } catch (SQLException e) {
            if (Forwarder.declares(method, SQLException.class)) {
                throw e;
            }
            throw e.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(e.getMessage(), e);
        }
    }

    /** Returns the same method of the fenced object, or null. A driver's interface may declare one of JDBC's again. */
    private Method standardMethod(Method method) {
        if (method.getDeclaringClass().isAssignableFrom(fenced.type)) {
            return method;
        }
        try {
            Method standard = fenced.type.getMethod(method.getName(), method.getParameterTypes());
            return standard.getReturnType() == method.getReturnType() ? standard : null;
        } catch (NoSuchMethodException e) {
            return null;
        }
    }
}

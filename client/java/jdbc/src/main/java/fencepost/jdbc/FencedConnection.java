package fencepost.jdbc;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/**
 * Implements the Connection that the application gets. It sends the calls that affect transactions to the
 * {@link Session}, and wraps statements and metadata in proxies of their own.
 *
 * <p>The session is this package's state for the connection, and does the fencing. From the base class come
 * {@code target}, the wrapped connection, and two ways to invoke a method on it: {@code call} only invokes it, and
 * {@code forward} also lets the fenced transaction react to an error, for example by rolling back.
 */
final class FencedConnection extends Forwarder<Connection> {
    FencedConnection(Session session) {
        super(session, Connection.class, session.driver());
    }

    @Override
    Object handle(Method method, Object[] args) throws SQLException {
        switch (method.getName()) {
            case "commit" -> session.commit();
            case "rollback" -> rollback(method, args);
            case "setAutoCommit" -> session.setAutoCommit((Boolean) args[0]);
            case "setReadOnly" -> session.setReadOnly((Boolean) args[0]);
            case "close" -> session.close();
            case "setCatalog" -> {
                session.requireSameDatabase(target::getCatalog, (String) args[0]);
                forward(method, args);
            }
            case "setSchema" -> {
                // With a driver option, setSchema selects the database in MariaDB and MySQL.
                session.requireSameDatabase(target::getSchema, (String) args[0]);
                // The driver may send setSchema as a statement, so the session tracks it like one.
                session.configure(() -> call(method, args));
            }
            case "abort" -> session.abort(() -> call(method, args));
            default -> {
                return handleWithResult(method, args);
            }
        }
        return null;
    }

    private void rollback(Method method, Object[] args) throws SQLException {
        if (args == null) {
            session.rollback();
        } else {
            // This is a rollback to a savepoint. Savepoints are set after the guard has run, so it doesn't undo the
            // guard.
            forward(method, args);
        }
    }

    private Object handleWithResult(Method method, Object[] args) throws SQLException {
        return switch (method.getName()) {
            case "createStatement" -> statement(method, args, null);
            case "prepareStatement", "prepareCall" -> statement(method, args, (String) args[0]);
            // A savepoint is run like a statement without SQL text, so that the guard is called before it.
            case "setSavepoint" -> target.getAutoCommit() ? forward(method, args) : session.execute(List.of(), () -> call(method, args));
            // The session keeps the warnings that the fence's own commit would have erased.
            case "getWarnings", "clearWarnings" -> session.warnings().handle(method.getName(), () -> forward(method, args));
            case "getMetaData" -> new FencedMetaData(this, (DatabaseMetaData) forward(method, args)).proxy();
            default -> forward(method, args);
        };
    }

    /** Creates a statement, and returns its proxy. {@code sql} is null for a plain statement. */
    private Statement statement(Method method, Object[] args, String sql) throws SQLException {
        Statement statement = (Statement) forward(method, args);
        // The physical connection is now in use, so the fence starts to track it.
        session.markUsed();
        return new FencedStatement(this, method.getReturnType().asSubclass(Statement.class), statement, sql).proxy();
    }
}

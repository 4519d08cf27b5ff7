package fencepost.jdbc;

import java.lang.reflect.Method;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/**
 * The proxy of a result set. It fences the methods that change rows, and makes getStatement return the statement's
 * proxy instead of the unfenced statement.
 *
 * <p>The base class has two ways to invoke a method on the real result set: {@code call} only invokes it, and
 * {@code forward} also lets the fenced transaction react to an error, for example by rolling back.
 */
final class FencedResultSet extends Forwarder<ResultSet> {
    private final FencedConnection connection;
    private final Statement statement;

    private FencedResultSet(FencedConnection connection, Statement statement, ResultSet target) {
        super(connection.session, ResultSet.class, target);
        this.connection = connection;
        this.statement = statement;
    }

    /**
     * Returns a proxy if the method's result is a result set, and otherwise the result itself. {@code statement} is
     * null for result sets that come from metadata.
     */
    static Object wrap(FencedConnection connection, Statement statement, Method method, Object result) {
        if (result instanceof ResultSet rows && method.getReturnType().isAssignableFrom(ResultSet.class)) {
            return new FencedResultSet(connection, statement, rows).proxy();
        }
        return result;
    }

    @Override
    Object handle(Method method, Object[] args) throws SQLException {
        return switch (method.getName()) {
            // The connection's session fences these like a statement. The list is empty because they have no SQL text.
            case "insertRow", "updateRow", "deleteRow" -> session.execute(List.of(), () -> call(method, args));
            case "getStatement" -> statement;
            case "close" -> call(method, args);
            default -> wrap(connection, statement, method, forward(method, args));
        };
    }
}

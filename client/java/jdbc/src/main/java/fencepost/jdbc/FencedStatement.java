package fencepost.jdbc;

import java.lang.reflect.Method;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/**
 * The proxy of a plain, prepared or callable statement. It runs each execution through the {@link Session}, which
 * fences it.
 *
 * <p>The session is this package's state for the connection. It <i>is wrapping</i> while it runs an auto-commit
 * statement inside a transaction of its own, which it needs in order to call the guard.
 *
 * <p>From the base class come {@code target}, the real statement, and two ways to invoke a method on it: {@code call}
 * only invokes it, and {@code forward} also lets the fenced transaction react to an error, for example by rolling back.
 */
final class FencedStatement extends Forwarder<Statement> {
    private final FencedConnection connection;
    /** The SQL of a prepared or callable statement. It is empty for a plain statement. */
    private final List<String> prepared;
    private final Batch batch;

    FencedStatement(FencedConnection connection, Class<? extends Statement> type, Statement target, String sql) {
        super(connection.session, type, target);
        this.connection = connection;
        this.prepared = sql == null ? List.of() : List.of(sql);
        this.batch = new Batch(session, target, prepared);
    }

    @Override
    Object handle(Method method, Object[] args) throws SQLException {
        Object result = switch (method.getName()) {
            case "execute", "executeQuery", "executeUpdate", "executeLargeUpdate" ->
                    // The SQL is the first argument if there is one, and otherwise the prepared SQL.
                    execute(args != null && args[0] instanceof String sql ? List.of(sql) : prepared, method, args);
            case "executeBatch", "executeLargeBatch" -> batch.execute(() -> callAndKeepWarnings(method, args));
            case "getWarnings", "clearWarnings" -> session.warnings().handle(method.getName(), () -> forward(method, args));
            case "addBatch" -> addBatch(method, args);
            case "clearBatch" -> clearBatch(method, args);
            case "getConnection" -> connection.proxy();
            // Other threads may call these, so they must not touch the transaction, which is not thread-safe.
            case "cancel", "close" -> call(method, args);
            default -> forward(method, args);
        };
        return FencedResultSet.wrap(connection, proxy(), method, result);
    }

    private Object addBatch(Method method, Object[] args) throws SQLException {
        forward(method, args);
        batch.add(args == null ? null : (String) args[0]);
        return null;
    }

    private Object clearBatch(Method method, Object[] args) throws SQLException {
        forward(method, args);
        batch.clear();
        return null;
    }

    private Object execute(List<String> texts, Method method, Object[] args) throws SQLException {
        return session.execute(texts, () -> session.isWrapping() ? fetchAll(method, args) : call(method, args));
    }

    /**
     * Runs a statement that {@link AutoCommit} has wrapped in a transaction. The commit would close a cursor, so all
     * rows are fetched at once, as PostgreSQL's driver does in auto-commit mode.
     */
    private Object fetchAll(Method method, Object[] args) throws SQLException {
        int fetchSize = target.getFetchSize();
        // In MySQL's driver, a negative fetch size asks for a streamed result.
        if (fetchSize < 0) {
            throw SqlErrors.misuse("a streamed result can't be fenced in auto-commit mode: read it in a transaction");
        }
        if (fetchSize > 0) {
            target.setFetchSize(0);
        }
        try {
            SqlCall<Object> statement = () -> callAndKeepWarnings(method, args);
            // withReprepare lets PostgreSQL's driver prepare the statement again if its table has changed, as it would
            // in real auto-commit mode.
            return prepared.isEmpty() ? statement.call() : session.withReprepare(statement);
        } finally {
            if (fetchSize > 0 && !target.isClosed()) {
                target.setFetchSize(fetchSize);
            }
        }
    }

    /**
     * Runs the statement. In MySQL, the commit of a wrapping transaction would erase its warnings, so this saves them.
     */
    private Object callAndKeepWarnings(Method method, Object[] args) throws SQLException {
        Object result = call(method, args);
        if (session.isWrappingInMySql()) {
            session.warnings().keep(target.getWarnings());
        }
        return result;
    }
}

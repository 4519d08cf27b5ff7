package fencepost.jdbc;

import java.lang.reflect.Method;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;

/** The proxy of a statement, which may be prepared or callable. */
final class FencedStatement extends Forwarder<Statement> {
    private final FencedConnection connection;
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
                    execute(args != null && args[0] instanceof String sql ? List.of(sql) : prepared, method, args);
            case "executeBatch", "executeLargeBatch" -> batch.execute(() -> callAndKeepWarnings(method, args));
            case "getWarnings", "clearWarnings" -> session.warnings().handle(method.getName(), () -> forward(method, args));
            case "addBatch" -> addBatch(method, args);
            case "clearBatch" -> clearBatch(method, args);
            case "getConnection" -> connection.proxy();
            case "cancel", "close" -> call(method, args); // other threads call these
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

    /** The commit would close a cursor. So all rows are fetched at once, as PostgreSQL's driver does in auto-commit mode. */
    private Object fetchAll(Method method, Object[] args) throws SQLException {
        int fetchSize = target.getFetchSize();
        if (fetchSize < 0) {
            throw SqlErrors.misuse("a streamed result can't be fenced in auto-commit mode: read it in a transaction");
        }
        if (fetchSize > 0) {
            target.setFetchSize(0);
        }
        try {
            SqlCall<Object> statement = () -> callAndKeepWarnings(method, args);
            return prepared.isEmpty() ? statement.call() : session.withReprepare(statement);
        } finally {
            if (fetchSize > 0 && !target.isClosed()) {
                target.setFetchSize(fetchSize);
            }
        }
    }

    private Object callAndKeepWarnings(Method method, Object[] args) throws SQLException {
        Object result = call(method, args);
        if (session.isWrappingInMySql()) {
            session.warnings().keep(target.getWarnings());
        }
        return result;
    }
}

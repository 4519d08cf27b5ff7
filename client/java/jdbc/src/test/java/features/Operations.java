package features;

import java.io.StringReader;
import java.io.StringWriter;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Savepoint;
import java.sql.Statement;
import java.sql.Types;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.postgresql.PGConnection;

/** What ordinary jobs do with a connection. The table items begins with the ids 1 to 3. */
final class Operations {
    interface Operation {
        /** Returns what the program sees. The ids from fresh to fresh + 9 are unused. */
        Object run(Connection connection, int fresh) throws Exception;
    }

    private final Map<String, Operation> all = new LinkedHashMap<>();

    static Map<String, Operation> of(boolean postgres) {
        Operations operations = new Operations();
        operations.addStatements();
        operations.addResults();
        operations.addTransactions();
        if (postgres) {
            operations.addPostgres();
        } else {
            operations.addMySql();
        }
        return operations.all;
    }

    static String insert(Object id) {
        return "INSERT INTO items VALUES (" + id + ", 0, NULL)";
    }

    private void addSql(String name, String... texts) {
        all.put(name, (connection, fresh) -> {
            List<Object> seen = new ArrayList<>();
            for (String text : texts) {
                seen.add(execute(connection, text.replace("FRESH", String.valueOf(fresh))));
            }
            return seen;
        });
    }

    private void addStatements() {
        addSql("insert", insert("FRESH"));
        addSql("duplicate", insert(1));
        addSql("an unknown column", "SELECT missing FROM items");
        addSql("update", "UPDATE items SET amount = amount + 1");
        addSql("select", "SELECT * FROM items ORDER BY id");
        addSql("several results", "SELECT 1; " + insert("FRESH") + "; SELECT 2");
        all.put("a text that fails halfway", (connection, fresh) -> {
            try {
                return execute(connection, insert(fresh) + "; " + insert(1));
            } finally {
                connection.isValid(600); // or MariaDB's driver, even unfenced, hangs when it next prepares a statement
            }
        });
        addSql("a procedure that fails halfway", "CALL add_twice(FRESH)");
        addSql("a missing parent", "INSERT INTO items VALUES (FRESH, 0, -1)");
        addSql("a temporary table", "CREATE TEMPORARY TABLE tFRESH (a int)", "INSERT INTO tFRESH VALUES (1)", "SELECT * FROM tFRESH");
        all.put("a write as a query", (connection, fresh) -> rows(connection.createStatement().executeQuery(insert(fresh))));
        all.put("batch", (connection, fresh) -> preparedBatch(connection, insert("?"), fresh, fresh + 1));
        all.put("an empty batch", (connection, fresh) -> preparedBatch(connection, insert("?")));
        all.put("a batch that fails halfway", (connection, fresh) -> preparedBatch(connection, insert("?"), fresh, 1, fresh + 1));
        all.put("a batch with a missing parent",
                (connection, fresh) -> preparedBatch(connection, "UPDATE items SET parent = ? WHERE id = 3", 1, -1));
        all.put("a batch of texts that fails halfway", (connection, fresh) -> {
            Statement statement = connection.createStatement();
            for (int id : List.of(fresh, 1, fresh + 1)) {
                statement.addBatch(insert(id));
            }
            return Arrays.toString(statement.executeLargeBatch());
        });
        all.put("generated keys", (connection, fresh) -> {
            PreparedStatement statement = connection.prepareStatement("INSERT INTO serials (a) VALUES (1)", new String[] {"id"});
            statement.executeUpdate();
            List<String> first = rows(statement.getGeneratedKeys());
            statement.addBatch();
            statement.addBatch();
            statement.executeBatch();
            return List.of(first, rows(statement.getGeneratedKeys()));
        });
        all.put("an out parameter", (connection, fresh) -> {
            CallableStatement call = connection.prepareCall("{call answer(?)}");
            call.registerOutParameter(1, Types.INTEGER);
            call.execute();
            return call.getInt(1);
        });
    }

    private void addResults() {
        all.put("a loop over a query", (connection, fresh) -> updateEach(connection, "SELECT id FROM items ORDER BY id FOR UPDATE"));
        all.put("a result left open", (connection, fresh) -> {
            Statement statement = connection.createStatement();
            statement.setFetchSize(1);
            ResultSet rows = statement.executeQuery("SELECT * FROM items");
            return List.of(rows.next(), rows.next(), statement.getFetchSize());
        });
        all.put("a limit on rows", (connection, fresh) -> {
            Statement statement = connection.createStatement();
            statement.setMaxRows(2);
            statement.closeOnCompletion();
            return List.of(rows(statement.executeQuery("SELECT id FROM items ORDER BY id")), statement.isClosed());
        });
        all.put("an updatable result", (connection, fresh) -> {
            ResultSet rows = connection.createStatement(ResultSet.TYPE_SCROLL_INSENSITIVE, ResultSet.CONCUR_UPDATABLE)
                    .executeQuery("SELECT id, amount FROM items ORDER BY id");
            rows.next();
            rows.updateInt(2, fresh);
            rows.updateRow();
            rows.refreshRow();
            int amount = rows.getInt(2);
            rows.moveToInsertRow();
            rows.updateInt(1, fresh);
            rows.updateInt(2, amount);
            rows.insertRow();
            return amount;
        });
        all.put("metadata", (connection, fresh) -> rows(connection.getMetaData().getPrimaryKeys("shop", null, "items")));
        all.put("state", (connection, fresh) -> List.of(connection.getAutoCommit(), connection.isReadOnly(), connection.isValid(600)));
    }

    private void addTransactions() {
        for (boolean on : List.of(true, false)) {
            all.put("auto-commit " + on, (connection, fresh) -> {
                connection.setAutoCommit(on);
                return null;
            });
        }
        all.put("commit", (connection, fresh) -> {
            connection.commit();
            return null;
        });
        all.put("rollback", (connection, fresh) -> {
            connection.rollback();
            return null;
        });
        all.put("savepoint", (connection, fresh) -> {
            Savepoint savepoint = connection.setSavepoint();
            execute(connection, insert(fresh));
            connection.rollback(savepoint);
            return null;
        });
    }

    private void addPostgres() {
        addSql("setting", "SET application_name = 'jobFRESH'", "SHOW application_name");
        addSql("a local setting", "SET LOCAL work_mem = '7MB'", "SHOW work_mem");
        addSql("a table's lock", "LOCK items IN SHARE MODE");
        addSql("a savepoint as text", "/* retry */ savepoint a;", "RELEASE a");
        addSql("an unknown savepoint", "ROLLBACK TO missing");
        addSql("deferred constraints", "SET CONSTRAINTS ALL DEFERRED");
        addSql("a cursor without hold", "DECLARE cFRESH CURSOR FOR SELECT id AS holder FROM items");
        addSql("search path", "SET search_path = information_schema, public");
        addSql("a read-only session", "SET default_transaction_read_only = on", "SELECT 1", "SET default_transaction_read_only = off");
        addSql("lock", "SELECT pg_try_advisory_lock(pg_backend_pid())");
        addSql("unlock", "SELECT pg_advisory_unlock(pg_backend_pid())");
        addSql("warning", "DO $$ BEGIN RAISE WARNING 'careful'; END $$");
        addSql("cursor", "DECLARE cFRESH CURSOR WITH HOLD FOR SELECT id FROM items ORDER BY id", "FETCH 2 FROM cFRESH");
        addSql("a cancelled statement", "SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(600)");
        all.put("a loop over RETURNING", (connection, fresh) -> updateEach(connection, "UPDATE items SET amount = 0 RETURNING id"));
        all.put("a query as a write", (connection, fresh) -> connection.createStatement().executeUpdate(insert(fresh) + " RETURNING id"));
        all.put("copy in", (connection, fresh) -> connection.unwrap(PGConnection.class).getCopyAPI()
                .copyIn("COPY items (id) FROM STDIN", new StringReader(fresh + "\n")));
        all.put("a copy that fails", (connection, fresh) -> connection.unwrap(PGConnection.class).getCopyAPI()
                .copyIn("COPY items (id) FROM STDIN", new StringReader(fresh + "\n1\n")));
        all.put("copy out", (connection, fresh) -> connection.unwrap(PGConnection.class).getCopyAPI()
                .copyOut("COPY items TO STDOUT", new StringWriter()));
        all.put("setSchema", (connection, fresh) -> {
            connection.setSchema("public");
            return connection.getSchema();
        });
        all.put("a prepared query whose table changes", (connection, fresh) -> {
            execute(connection, "CREATE TEMPORARY TABLE p" + fresh + " AS SELECT 1 a");
            PreparedStatement query = connection.prepareStatement("SELECT * FROM p" + fresh);
            for (int i = 0; i < 6; i++) { // the driver prepares it on the server at the fifth run
                query.execute();
            }
            if (connection.getAutoCommit()) {
                execute(connection, "ALTER TABLE p" + fresh + " ADD b int");
            }
            return rows(query.executeQuery());
        });
    }

    private void addMySql() {
        addSql("setting", "SET @job = FRESH, innodb_lock_wait_timeout = 1FRESH", "SELECT @job, @@innodb_lock_wait_timeout");
        addSql("modes", "SET sql_mode = 'ANSI_QUOTES', foreign_key_checks = 0, time_zone = '+02:00'");
        addSql("safe updates", "SET sql_safe_updates = 1", "UPDATE items SET amount = 5 WHERE id = 1", "SET sql_safe_updates = 0");
        addSql("a read-only session", "SET SESSION TRANSACTION READ ONLY", "SELECT 1", "SET SESSION TRANSACTION READ WRITE");
        addSql("lock", "SELECT GET_LOCK(HEX(CONNECTION_ID()), 0)");
        addSql("unlock", "SELECT RELEASE_LOCK(HEX(CONNECTION_ID()))");
        addSql("warning", "INSERT IGNORE INTO items VALUES (1, 0, NULL)", "SELECT 1 / 0");
        addSql("the last id", "INSERT INTO serials (a) VALUES (2)", "SELECT LAST_INSERT_ID()");
    }

    private static int updateEach(Connection connection, String query) throws SQLException {
        Statement statement = connection.createStatement();
        statement.setFetchSize(1);
        int updated = 0;
        try (ResultSet rows = statement.executeQuery(query)) {
            while (rows.next()) {
                updated += connection.createStatement().executeUpdate("UPDATE items SET amount = id WHERE id = " + rows.getInt(1));
            }
        }
        return updated;
    }

    private static String preparedBatch(Connection connection, String sql, int... values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int value : values) {
                statement.setInt(1, value);
                statement.addBatch();
            }
            return Arrays.toString(statement.executeBatch());
        }
    }

    /** Returns all results, update counts and warnings. */
    static List<Object> execute(Connection connection, String sql) throws SQLException {
        List<Object> seen = new ArrayList<>();
        try (Statement statement = connection.createStatement()) {
            for (boolean isRows = statement.execute(sql); isRows || statement.getUpdateCount() >= 0; isRows = statement.getMoreResults()) {
                seen.add(isRows ? rows(statement.getResultSet()) : statement.getUpdateCount());
            }
            SQLWarning warnings = statement.getWarnings();
            if (warnings != null) {
                warnings.forEach(warning -> seen.add(warning.getMessage()));
            }
        }
        return seen;
    }

    static String value(Connection connection, String query) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            return rows(statement.executeQuery(query)).get(0);
        }
    }

    private static List<String> rows(ResultSet rows) throws SQLException {
        List<String> values = new ArrayList<>();
        try (rows) {
            while (rows.next()) {
                for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) {
                    values.add(rows.getString(column));
                }
            }
        }
        return values;
    }
}

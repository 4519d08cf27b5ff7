package features;

import static features.Databases.insert;
import static features.Operations.execute;
import static features.Operations.value;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.testsupport.DatabaseServer;
import java.sql.BatchUpdateException;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.sql.Statement;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** The transaction around a statement never stays open, and where it changes the outcome, the error says so. */
@ParameterizedClass
@EnumSource(DatabaseServer.class)
class AutoCommitTest extends FencedJob {
    AutoCommitTest(DatabaseServer server) {
        super(server);
    }

    @ParameterizedTest
    @ValueSource(strings = {"after setAutoCommit(false)", "before prepareStatement", "before commit", "before setAutoCommit(true)"})
    void anErrorLeavesNoTransactionOpen(String moment) throws SQLException {
        AtomicBoolean armed = new AtomicBoolean();
        FencedDataSource faulty = new FencedDataSource(new Faults(pool, (event, real) -> {
            if (event.startsWith(moment) && armed.getAndSet(false)) {
                throw new StackOverflowError();
            }
        }));
        try (Fence inner = faulty.fence(lease); Connection own = faulty.getConnection()) {
            armed.set(true);
            assertThatThrownBy(() -> execute(own, insert("first"))).isInstanceOf(StackOverflowError.class);
            if (moment.contains("true")) {
                assertThat(own.isClosed()).isTrue();
                assertThat(Databases.labels(url)).containsExactly("first");
            } else {
                execute(own, insert("second"));
                assertThat(Databases.labels(url)).containsExactly("second");
            }
        }
    }

    @Test
    void anInterruptedThreadCommitsAndReleases() throws SQLException {
        Thread.currentThread().interrupt();
        try {
            statement.execute(insert("a"));
            lease.close();
        } finally {
            assertThat(Thread.interrupted()).isTrue();
        }
        assertThat(Databases.labels(url)).containsExactly("a");
        Databases.await("the lease is free", () -> FENCEPOST.client().getLease("payroll").filter(info -> info.held()).isEmpty());
    }

    @Test
    void threadsMayShareAConnection() throws Exception {
        Callable<Void> writes = () -> {
            for (int i = 0; i < 20; i++) {
                connection.createStatement().execute(insert("a"));
            }
            return null;
        };
        FutureTask<Void> other = new FutureTask<>(writes);
        new Thread(other).start();
        writes.call();
        other.get();
        replace();
        assertStale(writes::call);
        assertThat(Databases.labels(url)).hasSize(40);
    }

    @Test
    void whatNeedsNoTransactionNamesTheWayOut() {
        JdbcTemplate jdbc = new JdbcTemplate(dataSource);
        String sql = postgres() ? "DO 'BEGIN COMMIT; END'" : "SET sql_log_bin = (SELECT 0)";
        assertThatThrownBy(() -> jdbc.execute(sql)).hasStackTraceContaining("FencedDataSource.unfenced");
        FencedDataSource.runUnfenced(() -> jdbc.execute(sql));
    }

    @Test
    void diagnosticsNeverDescribeTheGuard() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL has no such functions");
        statement.execute(insert("row_count()"));
        for (String sql : new String[] {"SELECT ROW_COUNT()", "select found_rows()", "SHOW WARNINGS", "SELECT @@warning_count"}) {
            assertThatThrownBy(() -> statement.execute(sql)).hasMessageContainingAll("fence", "in one transaction");
        }
        connection.setAutoCommit(false);
        statement.execute(insert("a"));
        assertThat(value(connection, "SELECT ROW_COUNT()")).isEqualTo("1");
        assertThatThrownBy(() -> statement.execute("SELECT missing")).isInstanceOf(SQLException.class);
        assertThat(value(connection, "SHOW ERRORS")).isEqualTo("Error");
    }

    @Test
    void theSessionsIsolationLevelAppliesToTheNextStatement() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's driver begins a transaction for any statement");
        connection.setAutoCommit(false);
        statement.execute("SET time_zone = '+02:00'");
        statement.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED");
        assertThat(value(connection, "SELECT count(*) FROM entries")).isEqualTo("0");
        Databases.admin(url).update(insert("a"));
        assertThat(value(connection, "SELECT count(*) FROM entries")).isEqualTo("1");
    }

    @Test
    void aSerializableQueryWaitsForNoLock() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's queries lock no rows");
        statement.execute("SET innodb_lock_wait_timeout = 1");
        connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
        try (Connection writer = dataSource.getConnection()) {
            writer.setAutoCommit(false);
            execute(writer, insert("uncommitted"));
            assertThat(value(connection, "SELECT count(*) FROM entries")).isEqualTo("0");
            connection.setAutoCommit(false);
            assertThatThrownBy(() -> statement.execute("SELECT * FROM entries")).hasMessageContaining("Lock wait timeout");
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aStatementThatOnlyLooksHarmlessIsGuarded(boolean several) {
        String inPostgres = several ? "SET LOCAL work_mem = '7MB'; SELECT 1" : "DECLARE c CURSOR WITH HOLD FOR SELECT 1";
        String inMySql = several ? "SET @a = 1; SELECT 1" : "SET @a = (SELECT 1)";
        replace();
        assertStale(() -> statement.execute(postgres() ? inPostgres : inMySql));
    }

    @Test
    void aBatchThatIsRepeatedAfterTheGuardsTimeoutIsStoredOnce() throws SQLException {
        AtomicBoolean armed = new AtomicBoolean();
        FencedDataSource faulty = new FencedDataSource(new Faults(pool, (event, real) -> {
            if (event.startsWith("before prepareStatement") && armed.getAndSet(false)) {
                throw new SQLException("statement timeout", "57014");
            }
        }));
        try (Fence inner = faulty.fence(lease); Connection own = faulty.getConnection(); Statement batch = own.createStatement()) {
            armed.set(true);
            batch.addBatch(insert("a"));
            assertThatThrownBy(batch::executeBatch).isInstanceOf(BatchUpdateException.class);
            batch.addBatch(insert("a"));
            batch.executeBatch();
        }
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @ParameterizedTest
    @ValueSource(strings = {"UPDATE entries SET label = 'undone' WHERE id = 1", "CALL relabel()"})
    void aBatchCountsNothingThatADeadlockHasUndone(String first) throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's batches end at their first error");
        JdbcTemplate admin = Databases.admin(url);
        admin.update("INSERT INTO entries VALUES (1, 'one', 0), (2, 'two', 0)");
        admin.execute("CREATE PROCEDURE IF NOT EXISTS relabel() UPDATE entries SET label = 'undone' WHERE id = 1");
        statement.addBatch(first);
        statement.addBatch("UPDATE entries SET label = 'blocked' WHERE id = 2");
        statement.addBatch(insert("later"));
        try (Connection rival = admin.getDataSource().getConnection()) {
            rival.setAutoCommit(false);
            for (int i = 0; i < 200; i++) { // the smaller transaction is rolled back
                execute(rival, "UPDATE entries SET token = token + 1 WHERE id = 2");
            }
            CompletableFuture<Throwable> batch = CompletableFuture.supplyAsync(() -> catchThrowable(statement::executeBatch));
            Databases.await("the batch waits",
                    () -> !admin.queryForList("SELECT 1 FROM information_schema.processlist WHERE info LIKE 'UPDATE%blocked%'").isEmpty());
            execute(rival, "UPDATE entries SET token = 2 WHERE id = 1");
            rival.rollback();
            if (first.startsWith("CALL")) {
                assertThat(batch.join()).isInstanceOf(SQLTransactionRollbackException.class).hasMessageContaining("fence");
            } else {
                assertThat(batch.join()).hasMessageContaining("none of it is stored");
                assertThat(((BatchUpdateException) batch.join()).getUpdateCounts()).hasSize(3).containsOnly(Statement.EXECUTE_FAILED);
            }
        }
        assertThat(Databases.labels(url)).containsExactly("one", "two");
    }

    @Test
    void aRoleThatMayNotGuardIsNamedAndNotPassedOn() throws SQLException {
        assumeTrue(postgres(), "only PostgreSQL's guard checks the role");
        Sessions sessions = new Sessions(url);
        String id = sessions.id(connection);
        statement.execute("SET ROLE pg_monitor");
        assertThatThrownBy(() -> statement.execute("RESET ROLE")).hasMessageContainingAll("guard", "FencedDataSource.unfenced");
        connection.close();
        sessions.awaitEnd(id);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void theIdleLimitSparesAnOpenResultAndNamesTheGrant(boolean atCommit) throws SQLException {
        assumeTrue(postgres(), "only PostgreSQL's guard limits idle time");
        JdbcTemplate admin = Databases.admin(url);
        FencedDataSource app = new FencedDataSource(new DriverManagerDataSource(url, "app", ""));
        Sessions sessions = new Sessions(url);
        try (Fence inner = app.fence(lease); Connection reader = app.getConnection(); Connection idler = app.getConnection()) {
            String id = sessions.id(idler);
            Statement query = reader.createStatement();
            query.setFetchSize(1);
            ResultSet rows = query.executeQuery("SELECT generate_series(1, 2)");
            assertThat(admin.queryForList("SELECT state FROM pg_stat_activity WHERE usename = 'app'", String.class)).containsOnly("idle");
            admin.execute("CREATE ROLE keeper; GRANT ALL ON ALL TABLES IN SCHEMA fencepost TO keeper; "
                    + "GRANT ALL ON fencepost.replaced TO keeper; ALTER FUNCTION fencepost.reenter OWNER TO keeper");
            idler.setAutoCommit(false);
            assertThatThrownBy(() -> {
                execute(idler, insert("undone"));
                sessions.awaitEnd(id);
                if (atCommit) {
                    idler.commit();
                }
                execute(idler, "SELECT 1");
            }).hasMessageContainingAll("guard", "idle for 1s", "GRANT pg_signal_backend");
            assertThat(rows.next() && rows.next()).isTrue();
        } finally {
            admin.execute("REASSIGN OWNED BY keeper TO postgres; DROP OWNED BY keeper; DROP ROLE keeper");
        }
    }
}

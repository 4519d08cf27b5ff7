package features;

import static features.Databases.insert;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.jdbc.FencedDataSource;
import fencepost.testsupport.DatabaseServer;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.dao.NonTransientDataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;

/** The corners of JDBC that the table of scenarios does not reach. */
@ParameterizedClass
@EnumSource(DatabaseServer.class)
class JdbcTest extends FencedJob {
    JdbcTest(DatabaseServer server) {
        super(server);
    }

    @Test
    void springDoesNotTakeARefusalForTransient() {
        replace();
        assertThatThrownBy(() -> new JdbcTemplate(dataSource).update(insert("late"))).isInstanceOf(NonTransientDataAccessException.class);
    }

    @Test
    void aWrappedTaskIsUnfencedOnlyUntilUnfencedReturns() throws Exception {
        JdbcTemplate jdbc = new JdbcTemplate(dataSource);
        replace();
        Callable<Integer> late = FencedDataSource.unfenced(() -> {
            Databases.elsewhere(FencedDataSource.callUnfenced(() -> lease.wrap(() -> jdbc.update(insert("a")))));
            return lease.wrap(() -> jdbc.update(insert("late")));
        });
        assertThatThrownBy(() -> Databases.elsewhere(late)).hasStackTraceContaining("stale_token");
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void aTaskThatWasWrappedWhileUnfencedIsRefusedAfterTheJob() {
        JdbcTemplate jdbc = new JdbcTemplate(dataSource);
        Callable<Integer> late = FencedDataSource.callUnfenced(() -> lease.wrap(() -> jdbc.update(insert("late"))));
        Callable<Integer> exempt = FencedDataSource.callUnfenced(
                () -> lease.wrap(() -> FencedDataSource.callUnfenced(() -> jdbc.update(insert("a")))));
        fence.close();
        assertThatThrownBy(() -> Databases.elsewhere(late)).hasStackTraceContaining("is closed");
        Databases.elsewhere(exempt);
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void aWrappedTaskCannotCommitAfterUnfencedHasReturned() throws Exception {
        CompletableFuture<Void> written = new CompletableFuture<>();
        CompletableFuture<Void> returned = new CompletableFuture<>();
        Callable<Void> write = () -> {
            try (Connection own = dataSource.getConnection()) {
                own.setAutoCommit(false);
                own.createStatement().execute(insert("late"));
                written.complete(null);
                returned.get(2, TimeUnit.MINUTES);
                own.commit();
            }
            return null;
        };
        FutureTask<Void> task = FencedDataSource.unfenced(() -> {
            FutureTask<Void> started = new FutureTask<>(lease.wrap(write));
            new Thread(started).start();
            written.get(2, TimeUnit.MINUTES);
            return started;
        });
        replace();
        returned.complete(null);
        assertThatThrownBy(task::get).hasCauseInstanceOf(SQLException.class);
        assertThat(Databases.labels(url)).isEmpty();
    }

    @Test
    void aStatementPreparedBeforeTheFenceIsFenced() throws SQLException {
        fence.close();
        try (Connection early = dataSource.getConnection(); PreparedStatement prepared = early.prepareStatement(insert("a"))) {
            fence = dataSource.fence(lease);
            prepared.addBatch();
            prepared.addBatch();
            prepared.executeBatch();
            replace();
            prepared.addBatch();
            assertStale(prepared::executeLargeBatch);
        }
        assertThat(Databases.labels(url)).containsExactly("a", "a");
    }

    @Test
    void aCommitInABatchIsRefusedEachTime() throws SQLException {
        statement.addBatch("COMMIT");
        statement.addBatch(insert("never"));
        assertThatThrownBy(statement::executeBatch).hasMessageContaining("can't be fenced");
        assertThatThrownBy(statement::executeBatch).hasMessageContaining("can't be fenced");
        assertThat(Databases.labels(url)).isEmpty();
    }

    @Test
    void anUpdatableResultSetIsFenced() throws SQLException {
        statement.execute(insert("a"));
        ResultSet rows = connection.createStatement(ResultSet.TYPE_FORWARD_ONLY, ResultSet.CONCUR_UPDATABLE)
                .executeQuery("SELECT * FROM entries");
        rows.next();
        rows.updateString("label", "b");
        rows.updateRow();
        replace();
        rows.updateString("label", "late");
        assertStale(rows::updateRow);
        assertThat(Databases.labels(url)).containsExactly("b");
    }

    @Test
    void everyWayBackLeadsToTheFencedConnection() throws SQLException {
        assertThat(statement.executeQuery("SELECT 1").getStatement()).isSameAs(statement);
        assertThat(statement.getConnection()).isSameAs(connection);
        assertThat(connection.getMetaData().getConnection()).isSameAs(connection);
        assertThat(connection.unwrap(Connection.class)).isSameAs(connection);
        assertThat(dataSource.unwrap(HikariDataSource.class)).isSameAs(pool);
        if (postgres()) {
            assertThat(connection.unwrap(org.postgresql.PGConnection.class).getBackendPID()).isPositive();
        }
    }

    @Test
    void aFetchSizeInAutoCommitStillGivesAllRows() throws SQLException {
        statement.setFetchSize(1);
        ResultSet rows = statement.executeQuery("SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3");
        int sum = 0;
        while (rows.next()) {
            sum += rows.getInt(1);
        }
        assertThat(sum).isEqualTo(6);
        assertThat(statement.getFetchSize()).isEqualTo(1);
        assertThat(connection.getAutoCommit()).isTrue();
    }

    @Test
    void setTransactionPrecedesTheGuard() throws SQLException {
        connection.setAutoCommit(false);
        statement.execute("SET TRANSACTION READ ONLY");
        statement.execute("SELECT * FROM entries");
        assertThatThrownBy(() -> statement.execute(insert("never"))).isInstanceOf(SQLException.class);
        assertThatThrownBy(() -> statement.execute(insert("never"))).isInstanceOf(SQLException.class);
        connection.rollback();
        statement.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        statement.execute(insert("a"));
        connection.commit();
        replace();
        statement.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        assertStale(() -> statement.execute(insert("late")));
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void turningAutoCommitOnDoesNotCommitAfterTheFence() throws SQLException {
        connection.setAutoCommit(false);
        statement.execute(insert("late"));
        fence.close();
        assertThatThrownBy(() -> connection.setAutoCommit(true)).hasMessageContaining("is closed");
        assertThatThrownBy(() -> statement.execute(insert("late"))).hasMessageContaining("is closed");
        connection.close();
        assertThat(Databases.labels(url)).isEmpty();
    }

    @Test
    void aFenceThatAnotherThreadHasClosedKeepsRefusing() {
        CompletableFuture.runAsync(fence::close).join();
        assertThatThrownBy(dataSource::getConnection).hasMessageContaining("is closed");
    }

    @Test
    void aTransactionFromOutsideCannotGoOnInside() throws Exception {
        Connection outside = Databases.elsewhere(() -> {
            Connection other = dataSource.getConnection();
            other.setAutoCommit(false);
            other.createStatement().execute(insert("never"));
            return other;
        });
        try (outside) {
            assertThatThrownBy(() -> outside.createStatement().execute(insert("never"))).hasMessageContaining("began outside");
            assertThatThrownBy(outside::commit).hasMessageContaining("began outside");
        }
        assertThat(Databases.labels(url)).isEmpty();
    }

    @Test
    void aSuspendedTransactionAllowsAFenceButStaysOutsideIt() throws SQLException {
        fence.close();
        try (Connection outer = dataSource.getConnection()) {
            outer.setAutoCommit(false);
            outer.createStatement().execute(insert("a"));
            Runnable resume = dataSource.suspendTransactions();
            fence = dataSource.fence(lease);
            assertThatThrownBy(outer::commit).hasMessageContaining("began outside");
            fence.close();
            resume.run();
            assertThatThrownBy(() -> dataSource.fence(lease)).hasMessageContaining("inside a transaction");
            outer.commit();
        }
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void checkingTheGuardLeavesNoWatermark() throws SQLException {
        dataSource.checkGuard();
        String query = "SELECT resource FROM " + (postgres() ? "fencepost.watermarks" : "fencepost_watermarks");
        assertThat(Databases.admin(url).queryForList(query, String.class)).containsExactly("lease:payroll");
    }

    @Test
    void whatFollowsTheCommitOfAProcedureIsGuardedAgain() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's procedures can't commit inside a transaction");
        Databases.admin(url).execute("DROP PROCEDURE IF EXISTS commits");
        Databases.admin(url).execute("CREATE PROCEDURE commits() BEGIN " + insert("a") + "; COMMIT; " + insert("late") + "; END");
        connection.setAutoCommit(false);
        connection.prepareCall("{call commits()}").execute();
        replace();
        assertStale(connection::commit);
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void aReadOnlyTransactionIsGuardedOnceAProcedureHasMadeItWritable() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's procedures can't commit inside a transaction");
        Databases.admin(url).execute("CREATE PROCEDURE escapes() BEGIN COMMIT; " + insert("a") + "; END");
        connection.setAutoCommit(false);
        statement.execute("SET TRANSACTION READ ONLY");
        statement.execute("CALL escapes()");
        connection.commit();
        replace();
        statement.execute("SET TRANSACTION READ ONLY");
        statement.execute("CALL escapes()");
        assertStale(connection::commit);
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void aReadOnlyTransactionKeepsItsSnapshotAcrossAProcedure() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL's procedures can't commit inside a transaction");
        Databases.admin(url).execute("CREATE PROCEDURE counts() SELECT count(*) INTO @entries FROM entries");
        connection.setAutoCommit(false);
        statement.execute("SET TRANSACTION READ ONLY");
        statement.execute("CALL counts()");
        Databases.admin(url).update(insert("a"));
        assertThat(statement.executeQuery("SELECT * FROM entries").next()).isFalse();
        connection.commit();
    }

    @Test
    void aChangeOfTheDatabaseIsRefused() throws SQLException {
        assumeTrue(!postgres(), "a connection to PostgreSQL can't change its database");
        connection.setCatalog("shop");
        connection.setSchema("ignored");
        statement.execute("USE shop");
        statement.execute("/* name */ use `shop`;");
        assertThatThrownBy(() -> statement.execute("USE mysql")).hasMessageContaining("can't be fenced");
        assertThatThrownBy(() -> connection.setCatalog("mysql")).hasMessageContaining("can't be fenced");
        assertThat(connection.getCatalog()).isEqualTo("shop");
    }

    @Test
    void whatFollowsACommitOfTheDriversConnectionIsGuardedAgain() throws SQLException {
        Class<? extends Connection> type = postgres() ? org.postgresql.jdbc.PgConnection.class : org.mariadb.jdbc.Connection.class;
        connection.setAutoCommit(false);
        Connection driver = connection.unwrap(type);
        driver.createStatement().execute(insert("a"));
        driver.commit();
        replace();
        driver.createStatement().execute(insert("late"));
        assertStale(connection::commit);
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void whatFollowsADeadlockIsGuardedAgain() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL refuses all statements after an error");
        JdbcTemplate admin = Databases.admin(url);
        admin.update("INSERT INTO entries VALUES (1, 'one', 0), (2, 'two', 0)");
        connection.setAutoCommit(false);
        statement.execute("UPDATE entries SET token = 1 WHERE id = 1");
        try (Connection rival = admin.getDataSource().getConnection()) {
            rival.setAutoCommit(false);
            for (int i = 0; i < 200; i++) { // the smaller transaction is rolled back
                rival.createStatement().execute("UPDATE entries SET token = token + 1 WHERE id = 2");
            }
            CompletableFuture<Throwable> rivalsUpdate = CompletableFuture.supplyAsync(
                    () -> catchThrowable(() -> rival.createStatement().execute("UPDATE entries SET token = 2 WHERE id = 1")));
            assertThatThrownBy(() -> statement.execute("UPDATE entries SET token = 1 WHERE id = 2")).hasMessageContaining("Deadlock");
            assertThat(rivalsUpdate.join()).isNull();
            rival.rollback();
        }
        replace();
        assertStale(() -> statement.execute(insert("late")));
    }

    @Test
    void aReadOnlyConnectionGoesOnAfterAnError() throws SQLException {
        assumeTrue(!postgres(), "PostgreSQL refuses all statements after an error");
        connection.setReadOnly(true);
        connection.setAutoCommit(false);
        assertThatThrownBy(() -> statement.execute("SELECT missing")).hasMessageContaining("missing");
        assertThat(Operations.value(connection, "SELECT count(*) FROM entries")).isEqualTo("0");
        connection.commit();
    }
}

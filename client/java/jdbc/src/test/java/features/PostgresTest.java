package features;

import static features.Databases.insert;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import fencepost.jdbc.Refusal;
import fencepost.testsupport.DatabaseServer;
import fencepost.testsupport.NeedsPostgres;
import java.io.IOException;
import java.io.StringReader;
import java.io.Writer;
import java.sql.Blob;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyManager;
import org.postgresql.jdbc.PgConnection;
import org.postgresql.largeobject.LargeObjectManager;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** What only PostgreSQL and its driver have: COPY, large objects, and LOCK in a transaction. */
@NeedsPostgres
class PostgresTest extends FencedJob {
    PostgresTest() {
        super(DatabaseServer.POSTGRES);
    }

    private static CopyManager copyApi(Connection connection) throws SQLException {
        return connection.unwrap(PGConnection.class).getCopyAPI();
    }

    private static long copy(CopyManager copies, String label) throws SQLException {
        try {
            return copies.copyIn("COPY entries (label, token) FROM STDIN", new StringReader(label + "\t0\n"));
        } catch (IOException e) {
            throw new AssertionError(e);
        }
    }

    @Test
    void aSpringTransactionWithOnlyACopyIsFenced() {
        TransactionTemplate transactions = new TransactionTemplate(new DataSourceTransactionManager(dataSource));
        ConnectionCallback<Long> load = own -> copy(copyApi(own), "a");
        Runnable job = () -> transactions.execute(status -> new JdbcTemplate(dataSource).execute(load));
        job.run();
        replace();
        assertThat(Refusal.of(catchThrowable(job::run))).contains(Refusal.STALE_TOKEN);
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @ParameterizedTest
    @ValueSource(strings = {"commit", "setAutoCommit", "text", "close"})
    void laterTransactionsOfACopyManagerAreFenced(String end) throws SQLException {
        connection.setAutoCommit(false);
        CopyManager copies = copyApi(connection);
        copy(copies, "a");
        connection.commit();
        copy(copies, "b");
        connection.commit();
        copy(copies, "late");
        replace();
        switch (end) {
            case "commit" -> assertStale(connection::commit);
            case "setAutoCommit" -> assertStale(() -> connection.setAutoCommit(true));
            case "text" -> assertThatThrownBy(() -> statement.execute("COMMIT")).hasMessageContaining("can't be fenced");
            default -> connection.close(); // the pool turns auto-commit on again
        }
        assertThat(Databases.labels(url)).containsExactly("a", "b");
    }

    @Test
    void aCopyManagerFromBeforeTheFenceIsFencedEvenWithAnOldSnapshot() throws SQLException {
        fence.close();
        try (Connection early = dataSource.getConnection()) {
            CopyManager copies = copyApi(early);
            early.setAutoCommit(false);
            early.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
            fence = dataSource.fence(lease);
            copy(copies, "a");
            early.commit();
            copy(copies, "late");
            replace();
            assertThatThrownBy(early::commit).isInstanceOf(SQLException.class);
        }
        assertThat(Databases.labels(url)).containsExactly("a");
    }

    @Test
    void anExportNeedsNoTransaction() throws Exception {
        PgConnection driver = (PgConnection) connection.unwrap(PGConnection.class);
        assertThat(driver.getCopyAPI().copyOut("COPY (SELECT 1) TO STDOUT", Writer.nullWriter())).isEqualTo(1);
    }

    @Test
    void aTransactionWithOnlyALargeObjectIsFenced() throws SQLException {
        connection.setAutoCommit(false);
        LargeObjectManager objects = connection.unwrap(PGConnection.class).getLargeObjectAPI();
        long id = objects.createLO();
        connection.commit();
        replace();
        objects.delete(id);
        assertStale(connection::commit);
        assertThat(Databases.admin(url).queryForObject("SELECT lo_get(" + id + ")", byte[].class)).isEmpty();
    }

    @Test
    void aTransactionThatOnlyWritesABlobIsFenced() throws SQLException {
        ResultSet rows = statement.executeQuery("SELECT lo_create(0)");
        rows.next();
        connection.setAutoCommit(false);
        Blob blob = rows.getBlob(1);
        replace();
        blob.setBytes(1, new byte[] {1});
        assertStale(connection::commit);
    }

    @Test
    void aLockIsRefusedOnlyWhereTheGuardsSnapshotWouldPrecedeIt() throws SQLException {
        connection.setAutoCommit(false);
        statement.execute("LOCK entries");
        connection.commit();

        connection.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
        statement.execute("SELECT 1");
        statement.execute("LOCK entries");
        connection.commit();

        connection.setSavepoint();
        statement.addBatch("SET LOCAL lock_timeout = '1h'");
        statement.addBatch("LOCK entries");
        assertThatThrownBy(statement::executeBatch).hasMessageContainingAll("fence", "use READ COMMITTED");
        assertThatThrownBy(connection::commit).hasMessageContaining("rolled back");

        connection.setAutoCommit(true);
        assertThatThrownBy(() -> statement.execute("LOCK entries; SELECT 1")).hasMessageContaining("use READ COMMITTED");
    }

    @Test
    void aReadOnlyTransactionTakesItsSnapshotAfterItsLock() throws SQLException {
        connection.setAutoCommit(false);
        connection.setReadOnly(true);
        connection.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
        statement.execute("SET LOCAL lock_timeout = '1h'; SAVEPOINT a");
        assertThatThrownBy(() -> statement.execute("LOCK missing")).hasMessageContaining("does not exist");
        statement.execute("ROLLBACK TO a");
        statement.execute("LOCK entries IN ACCESS SHARE MODE");
        Databases.admin(url).update(insert("a"));
        assertThat(statement.executeQuery("SELECT * FROM entries").next()).isTrue();
        connection.commit();
    }
}

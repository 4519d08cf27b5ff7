package features;

import static features.Operations.execute;
import static org.assertj.core.api.Assertions.assertThat;

import com.zaxxer.hikari.HikariDataSource;
import features.Operations.Operation;
import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.sql.BatchUpdateException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.FutureTask;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

/** A job that holds its lease gets the same results, errors and stored rows as without the fence. */
@ParameterizedClass
@EnumSource(DatabaseServer.class)
class ComparisonTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final int SEQUENCES = Integer.getInteger("sequences", 4);
    private static final String RECONNECT = "return the connection, and borrow one";

    private final String url;
    private final boolean postgres;
    private final Sessions sessions;
    private final Map<String, Operation> operations;
    private Connection observer;

    ComparisonTest(DatabaseServer server) {
        this.url = server.urlOrSkip();
        this.postgres = Databases.isPostgres(url);
        this.sessions = new Sessions(url);
        this.operations = Operations.of(postgres);
    }

    @BeforeEach
    void createTables() throws SQLException {
        Databases.empty(url);
        observer = Databases.admin(url).getDataSource().getConnection();
        execute(observer, "CREATE TABLE IF NOT EXISTS items (id int PRIMARY KEY, amount int, parent int, "
                + "FOREIGN KEY (parent) REFERENCES items (id)" + (postgres ? " INITIALLY DEFERRED)" : ")"));
        execute(observer, "CREATE TABLE IF NOT EXISTS serials (id serial PRIMARY KEY, a int)");
        String twice = (Operations.insert("n") + "; ").repeat(2);
        if (postgres) {
            execute(observer, "CREATE OR REPLACE PROCEDURE add_twice(n int) LANGUAGE sql AS '" + twice + "'");
            execute(observer, "CREATE OR REPLACE FUNCTION answer(OUT n int) LANGUAGE sql AS 'SELECT 42'");
        } else {
            execute(observer, "CREATE PROCEDURE IF NOT EXISTS add_twice(n int) BEGIN " + twice + "END");
            execute(observer, "CREATE PROCEDURE IF NOT EXISTS answer(OUT n int) SET n = 42");
        }
    }

    @AfterEach
    void closeObserver() throws SQLException {
        observer.close();
    }

    @Test
    void eachOperationInAutoCommitAndInATransaction() throws Exception {
        assertThat(differences(operations.keySet().stream().flatMap(name -> Stream.of("auto-commit true", name)).toList())).isEmpty();
        assertThat(differences(operations.keySet().stream().flatMap(name -> Stream.of("auto-commit false", name, "commit")).toList()))
                .isEmpty();
    }

    @Test
    void seededSequences() throws Exception {
        long seed = Long.parseUnsignedLong("0" + System.getenv().getOrDefault("SAMPLE_SEED", ""));
        System.out.println("comparing with SAMPLE_SEED=" + Long.toUnsignedString(seed));
        Random random = new Random(seed);
        List<String> names = new ArrayList<>(operations.keySet());
        names.remove("a read-only session"); // MySQL would begin its transaction later than the guard does
        names.addAll(List.of(RECONNECT, "auto-commit false", "auto-commit false", "commit", "commit", "rollback"));
        for (int i = 0; i < SEQUENCES; i++) {
            List<String> sequence = random.ints(40, 0, names.size()).mapToObj(names::get).toList();
            assertThat(differences(sequence)).as("seed %d: %s", seed, sequence).isEmpty();
        }
    }

    @Test
    void anEmptyBatchInAFailedTransaction() throws Exception {
        assertThat(differences(List.of("auto-commit false", postgres ? "a copy that fails" : "duplicate", "an empty batch"))).isEmpty();
    }

    @Test
    void cancellationsAndTimeouts() throws Exception {
        String slow = postgres ? "INSERT INTO items (id) SELECT 9 FROM pg_sleep(600)" : "UPDATE items SET amount = 9 + SLEEP(600)";
        operations.put("timeout", (connection, fresh) -> {
            Statement statement = connection.createStatement();
            statement.setQueryTimeout(1);
            return statement.execute(slow);
        });
        operations.put("cancel", (connection, fresh) -> {
            Statement statement = connection.createStatement();
            FutureTask<Void> cancel = new FutureTask<>(() -> {
                sessions.awaitSleeper();
                statement.cancel();
                return null;
            });
            new Thread(cancel).start();
            try {
                return statement.execute(slow);
            } finally {
                cancel.get();
            }
        });
        assertThat(differences(List.of("timeout", "insert", "cancel", "insert", "auto-commit false", "insert", "cancel", "commit")))
                .isEmpty();
    }

    @Test
    void deadConnections() throws Exception {
        operations.put("kill", (connection, fresh) -> {
            sessions.kill(sessions.id(connection));
            return null;
        });
        assertThat(differences(List.of("kill", "insert", RECONNECT, "insert", "auto-commit false", "insert", "kill", "commit", RECONNECT,
                "auto-commit false", "kill", "insert", RECONNECT, "insert"))).isEmpty();
    }

    @Test
    void theComparisonFindsAPlantedLostWrite() throws Exception {
        UnaryOperator<DataSource> losesWrites = pool -> new Faults(pool, (event, connection) -> {
            if (event.equals("before commit()")) {
                connection.rollback();
            }
        });
        assertThat(differences(List.of("select", "insert"), losesWrites)).first().asString().contains("1 insert");
    }

    private List<String> differences(List<String> sequence) throws Exception {
        return differences(sequence, UnaryOperator.identity());
    }

    private List<String> differences(List<String> sequence, UnaryOperator<DataSource> belowFence) throws Exception {
        List<String> want;
        try (HikariDataSource pool = reset()) {
            want = run(sequence, pool);
            want.add(nextUser(pool));
        }
        List<String> got;
        try (HikariDataSource pool = reset();
                Lease lease = FENCEPOST.client().lease("compared").ttl(Databases.LONG).waitUpTo(Databases.LONG).acquire()) {
            FencedDataSource dataSource = new FencedDataSource(belowFence.apply(pool));
            try (Fence fence = dataSource.fence(lease)) {
                got = run(sequence, dataSource);
            }
            got.add(nextUser(pool));
        }
        return IntStream.range(0, want.size()).filter(i -> !got.get(i).equals(want.get(i)))
                .mapToObj(i -> "\nfenced: " + got.get(i) + "\nplain:  " + want.get(i)).limit(5).toList();
    }

    private HikariDataSource reset() throws SQLException {
        execute(observer, "UPDATE items SET parent = NULL");
        execute(observer, "DELETE FROM items");
        execute(observer, postgres ? "TRUNCATE serials RESTART IDENTITY" : "TRUNCATE serials");
        execute(observer, "INSERT INTO items (id, amount) VALUES (1, 0), (2, 0), (3, 0)");
        HikariDataSource pool = Databases.pool(postgres ? url : url + "?allowMultiQueries=true&socketTimeout=120000");
        pool.setMaximumPoolSize(1);
        return pool;
    }

    private List<String> run(List<String> sequence, DataSource dataSource) throws Exception {
        List<String> seen = new ArrayList<>();
        Connection connection = dataSource.getConnection();
        for (String name : sequence) {
            Object result = null;
            if (name.equals(RECONNECT)) {
                giveBack(connection);
                connection = dataSource.getConnection();
            } else {
                result = attempt(operations.get(name), connection, 100 + 10 * seen.size());
            }
            seen.add(seen.size() + " " + name + ": " + result + "; stored: " + execute(observer, "SELECT * FROM items ORDER BY id"));
        }
        giveBack(connection);
        return seen;
    }

    /** JDBC leaves open what closing does to a transaction. */
    private static void giveBack(Connection connection) throws SQLException {
        if (!connection.isClosed() && !connection.getAutoCommit()) {
            connection.rollback();
        }
        connection.close();
    }

    private static Object attempt(Operation operation, Connection connection, int fresh) throws Exception {
        try {
            return operation.run(connection, fresh);
        } catch (SQLException e) {
            String counts = e instanceof BatchUpdateException batch ? Arrays.toString(batch.getUpdateCounts()) : "";
            // It depends on timing whether the driver still reads the server's last message.
            String state = "57P01".equals(e.getSQLState()) ? "08006" : e.getSQLState();
            return e.getClass().getSimpleName() + " " + state + counts;
        }
    }

    private String nextUser(DataSource pool) throws SQLException {
        String state = postgres
                ? "SELECT name, setting FROM pg_settings WHERE setting <> reset_val ORDER BY 1; SELECT txid_current_if_assigned(); "
                        + "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
                : "SELECT @job, @@autocommit, @@innodb_lock_wait_timeout, @@sql_mode, IS_FREE_LOCK(HEX(CONNECTION_ID()))";
        try (Connection connection = pool.getConnection()) {
            return "next user: " + List.of(connection.getAutoCommit(), connection.getTransactionIsolation(), execute(connection, state),
                    execute(connection, Operations.insert(4)), execute(observer, "SELECT * FROM items ORDER BY id"));
        }
    }
}

package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.LeaseLostException;
import fencepost.client.Task;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.Refusal;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.net.SocketException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLIntegrityConstraintViolationException;
import java.sql.SQLNonTransientException;
import java.sql.SQLRecoverableException;
import java.sql.Statement;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.transaction.support.TransactionTemplate;

/** A leader that uses JDBC. Most run on a virtual thread, where the interrupt for a loss closes the connection in use. */
@Timeout(300)
class LeaderTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private final String name = UUID.randomUUID().toString();
    private final AtomicInteger terms = new AtomicInteger();

    private interface Style {
        void execute(DataSource source, String sql) throws SQLException;
    }

    @ParameterizedTest
    @CsvSource({"POSTGRES,false", "POSTGRES,true", "MYSQL,false", "MYSQL,true"})
    void itLeadsAgainAfterSpringsRollbackHasFailed(DatabaseServer server, boolean fenced) throws Exception {
        try (HikariDataSource pool = Databases.pool(server.urlOrSkip())) {
            assertLeadsAgain(server, pool, fenced, LeaderTest::executeUnderSpring);
        }
    }

    @ParameterizedTest
    @CsvSource({"POSTGRES,false", "POSTGRES,true", "MYSQL,false", "MYSQL,true"})
    void itLeadsAgainAfterItsOwnRollbackHasFailed(DatabaseServer server, boolean fenced) throws Exception {
        try (HikariDataSource pool = Databases.pool(server.urlOrSkip())) {
            assertLeadsAgain(server, pool, fenced, LeaderTest::executeInTransaction);
        }
    }

    @ParameterizedTest
    @CsvSource({"POSTGRES,false", "POSTGRES,true", "MYSQL,false", "MYSQL,true"})
    void itLeadsAgainIfThePoolLendsTheDeadConnection(DatabaseServer server, boolean fenced) throws Exception {
        var pool = new org.apache.tomcat.jdbc.pool.DataSource();
        pool.setDataSource(neverSeemingClosed(Databases.admin(server.urlOrSkip()).getDataSource()));
        pool.setMaxActive(1);
        pool.setTestOnBorrow(true);
        pool.setValidationQuery("SELECT 1");
        try {
            assertLeadsAgain(server, pool, fenced, (source, sql) -> new JdbcTemplate(source).execute(sql));
        } finally {
            pool.close();
        }
    }

    @ParameterizedTest
    @CsvSource({"POSTGRES,false", "POSTGRES,true", "MYSQL,false", "MYSQL,true"})
    void itLeadsAgainAfterAnInterruptedBatch(DatabaseServer server, boolean fenced) throws Exception {
        Databases.empty(server.urlOrSkip());
        try (HikariDataSource pool = Databases.pool(server.urlOrSkip())) {
            assertLeadsAgain(server, pool, fenced, LeaderTest::executeBatch);
        }
    }

    @ParameterizedTest
    @EnumSource(names = {"POSTGRES", "MYSQL"})
    void itLeadsAgainAfterTheGuardHasRefusedItsToken(DatabaseServer server) throws Exception {
        String url = server.urlOrSkip();
        FencedDataSource source = new FencedDataSource(Databases.admin(url).getDataSource());
        List<Style> styles = List.of(LeaderTest::executeInTransaction, LeaderTest::executeUnderSpring, LeaderTest::executeBatch);
        Databases.empty(url);
        lead(Thread.ofPlatform(), lease -> {
            int term = terms.getAndIncrement();
            try (Fence fence = source.fence(lease)) {
                if (term < styles.size()) {
                    Databases.replace(FENCEPOST, url, name);
                    styles.get(term).execute(source, "SELECT 1");
                }
            }
        });
        assertThat(terms).hasValue(styles.size() + 1);
    }

    @ParameterizedTest
    @EnumSource(names = {"POSTGRES", "MYSQL"})
    void aRefusalForAWrongLeasePassesThrough(DatabaseServer server) throws SQLException {
        String url = server.urlOrSkip();
        FencedDataSource source = new FencedDataSource(Databases.admin(url).getDataSource());
        FENCEPOST.client().lease(name + "/owner").ttl(Databases.LONG).run(owner -> source.fence(owner, name).close());
        assertThatThrownBy(() -> lead(lease -> {
            assertThat(terms.incrementAndGet()).isOne();
            try (Fence fence = source.fence(lease, name)) {
                executeUnderSpring(source, "SELECT 1");
            }
        })).satisfies(error -> assertThat(Refusal.of(error)).contains(Refusal.WRONG_LEASE));
    }

    /** MySQL's own driver reports an interrupted batch with the SQLSTATE S1009. */
    static List<Exception> sqlErrors() {
        return List.of(new SQLException("closed"), new SQLRecoverableException("link failure", "08S01"), new SQLException("batch", "S1009"),
                new IllegalStateException(new SQLIntegrityConstraintViolationException("duplicate key", "23505")),
                new SQLException("refusal", "LF002"), new SQLNonTransientException("refusal", "LF003"));
    }

    @ParameterizedTest
    @MethodSource("sqlErrors")
    void anSqlErrorAfterTheLossCountsAsTheLossOnAnyThread(Exception error) throws Exception {
        for (Thread.Builder thread : List.of(Thread.ofPlatform(), Thread.ofVirtual())) {
            terms.set(0);
            lead(thread, lease -> {
                if (terms.incrementAndGet() == 1) {
                    loseTheLease();
                    throw error;
                }
            });
            assertThat(terms).hasValue(2);
        }
    }

    @ParameterizedTest
    @MethodSource("sqlErrors")
    void anSqlErrorWhileTheLeaseIsHeldPassesThrough(Exception error) {
        assertThatThrownBy(() -> lead(lease -> {
            assertThat(terms.incrementAndGet()).isOne();
            throw error;
        })).cause().isSameAs(error);
    }

    @Test
    void anotherErrorAfterTheLossPassesThrough() {
        Exception error = new IllegalStateException("mine");
        assertThatThrownBy(() -> lead(lease -> {
            assertThat(terms.incrementAndGet()).isOne();
            loseTheLease();
            throw error;
        })).cause().isSameAs(error);
    }

    @Test
    void aWrappedLossCountsOnlyWithTheNameAndTokenOfTheTerm() throws Exception {
        lead(lease -> {
            if (terms.incrementAndGet() == 1) {
                throw wrappedLoss(name, lease.token());
            }
        });
        assertThat(terms).hasValue(2);

        assertThatThrownBy(() -> lead(lease -> {
            assertThat(terms.incrementAndGet()).isEqualTo(3);
            throw wrappedLoss("other", lease.token());
        })).hasRootCauseInstanceOf(LeaseLostException.class);
        assertThatThrownBy(() -> lead(lease -> {
            assertThat(terms.incrementAndGet()).isEqualTo(4);
            throw wrappedLoss(name, lease.token() - 1);
        })).hasRootCauseInstanceOf(LeaseLostException.class);
    }

    private static Exception wrappedLoss(String name, long token) {
        return new IllegalStateException(new LeaseLostException(name, token, "stale", null));
    }

    static List<Exception> connectionErrors() {
        return List.of(new SQLException("closed"), new SQLException("closed", ""), new SQLRecoverableException("link failure", "08S01"),
                new IllegalStateException(new SQLException("closed", "08003")), new SQLException("I/O", "HY000", new SocketException()));
    }

    @ParameterizedTest
    @MethodSource("connectionErrors")
    void aConnectionErrorInTheNextTermCountsAsTheLoss(Exception error) throws Exception {
        failInTheTermAfterALoss(error);
        assertThat(terms).hasValue(3);
    }

    @Test
    void anotherSqlErrorInTheNextTermPassesThrough() {
        Exception error = new SQLIntegrityConstraintViolationException("duplicate key", "23505");
        assertThatThrownBy(() -> failInTheTermAfterALoss(error)).cause().isSameAs(error);
    }

    private void failInTheTermAfterALoss(Exception error) throws Exception {
        lead(lease -> {
            int term = terms.incrementAndGet();
            if (term == 1) {
                loseTheLease();
            } else if (term == 2) {
                throw error;
            }
        });
    }

    private void loseTheLease() {
        new Thread(() -> FENCEPOST.revoke(name)).start();
        Databases.await("the thread is interrupted", () -> Thread.currentThread().isInterrupted());
    }

    /** Takes the lease away while the first term waits for a statement. A later term must run a statement, and return. */
    private void assertLeadsAgain(DatabaseServer server, DataSource pool, boolean fenced, Style style) throws Exception {
        String url = server.urlOrSkip();
        String sleep = (Databases.isPostgres(url) ? "SELECT pg_sleep(300)" : "SELECT SLEEP(300)") + " /* " + name + " */";
        String sleepers = Databases.isPostgres(url)
                ? "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND strpos(query, ?) > 0"
                : "SELECT id FROM information_schema.processlist WHERE state = 'User sleep' AND INSTR(info, ?) > 0";
        FutureTask<String> loss = new FutureTask<>(() -> {
            Databases.await("the statement sleeps", () -> !Databases.admin(url).queryForList(sleepers, name).isEmpty());
            String sleeper = Databases.admin(url).queryForObject(sleepers, String.class, name);
            FENCEPOST.revoke(name);
            return sleeper;
        });
        new Thread(loss).start();

        FencedDataSource fencedPool = new FencedDataSource(pool);
        lead(lease -> {
            String sql = terms.incrementAndGet() == 1 ? sleep : "SELECT 1";
            if (!fenced) {
                style.execute(pool, sql);
                return;
            }
            try (Fence fence = fencedPool.fence(lease)) {
                style.execute(fencedPool, sql);
            }
        });
        endSession(url, loss.get());
        assertThat(terms).hasValueGreaterThan(1);
    }

    /** The server may go on sleeping after the socket is closed, and other tests look for sleeping statements. */
    private static void endSession(String url, String id) {
        try {
            new Sessions(url).kill(id);
        } catch (DataAccessException e) {
            new Sessions(url).awaitEnd(id); // MySQL refuses to kill a session that has ended
        }
    }

    private void lead(Task<Exception> task) throws Exception {
        lead(Thread.ofVirtual(), task);
    }

    private void lead(Thread.Builder thread, Task<Exception> task) throws Exception {
        FutureTask<Void> call = new FutureTask<>(() -> FENCEPOST.client().lease(name).ttl(Databases.LONG).lead(lease -> {
            task.run(lease);
            return null;
        }));
        thread.start(call);
        call.get();
    }

    private static void executeUnderSpring(DataSource source, String sql) {
        new TransactionTemplate(new DataSourceTransactionManager(source)).executeWithoutResult(_ -> new JdbcTemplate(source).execute(sql));
    }

    /** A batch may have no query, so this one inserts the query's result, which has no rows. */
    private static void executeBatch(DataSource source, String query) throws SQLException {
        String insert = "INSERT INTO entries (label, token) SELECT 'batch', 0 FROM (" + query + ") q (x) WHERE x IS NULL";
        try (Connection connection = source.getConnection(); Statement statement = connection.createStatement()) {
            statement.addBatch(insert);
            statement.addBatch(insert);
            statement.executeBatch();
        }
    }

    private static void executeInTransaction(DataSource source, String sql) throws SQLException {
        try (Connection connection = source.getConnection()) {
            connection.setAutoCommit(false);
            try {
                Operations.execute(connection, sql);
                connection.commit();
            } catch (SQLException e) {
                connection.rollback();
                throw e;
            }
        }
    }

    /** This version of Tomcat's pool drops a returned connection that is closed. Older ones, such as 10.1.34, don't ask. */
    private static DataSource neverSeemingClosed(DataSource driver) {
        return new DelegatingDataSource(driver) {
            @Override
            public Connection getConnection() throws SQLException {
                Connection real = driver.getConnection();
                Class<?>[] types = {Connection.class};
                return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), types, (proxy, method, args) -> {
                    try {
                        return method.getName().equals("isClosed") ? Boolean.FALSE : method.invoke(real, args);
                    } catch (InvocationTargetException e) {
                        throw e.getCause();
                    }
                });
            }
        };
    }
}

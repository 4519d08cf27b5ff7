package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Task;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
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
import java.util.List;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.transaction.support.TransactionTemplate;

/** A leader on a virtual thread, where the interrupt for a loss closes the connection that is in use. */
@EnabledForJreRange(minVersion = 21, disabledReason = "virtual threads need Java 21")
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
            assertLeadsAgain(server, pool, fenced, (source, sql) -> new TransactionTemplate(new DataSourceTransactionManager(source))
                    .executeWithoutResult(status -> new JdbcTemplate(source).execute(sql)));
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

    static List<Exception> connectionErrors() {
        return List.of(new SQLException("closed"), new SQLException("closed", ""), new SQLRecoverableException("link failure", "08S01"),
                new IllegalStateException(new SQLException("closed", "08003")), new SQLException("I/O", "HY000", new SocketException()));
    }

    @ParameterizedTest
    @MethodSource("connectionErrors")
    void aConnectionErrorAfterTheInterruptCountsAsTheLoss(Exception error) throws Exception {
        failAfterTheInterrupt(error);
        assertThat(terms).hasValue(2);
    }

    static List<Exception> otherErrors() {
        return List.of(new SQLIntegrityConstraintViolationException("duplicate key", "23505"), new SQLException("refusal", "LF002"),
                new SQLNonTransientException("misuse", "25000", new IllegalStateException()));
    }

    @ParameterizedTest
    @MethodSource("otherErrors")
    void anyOtherErrorPassesThrough(Exception error) {
        assertThatThrownBy(() -> failAfterTheInterrupt(error)).cause().isSameAs(error);
    }

    private void failAfterTheInterrupt(Exception error) throws Exception {
        lead(lease -> {
            if (terms.incrementAndGet() == 1) {
                new Thread(() -> FENCEPOST.revoke(name)).start();
                Databases.await("the thread is interrupted", () -> Thread.currentThread().isInterrupted());
                throw error;
            }
        });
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
            } catch (SQLException | RuntimeException e) {
                lease.check(); // as the guide advises: the fence's refusal would end the call
                throw e;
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
        FutureTask<Void> call = new FutureTask<>(() -> FENCEPOST.client().lease(name).ttl(Databases.LONG).lead(lease -> {
            task.run(lease);
            return null;
        }));
        Thread.class.getMethod("startVirtualThread", Runnable.class).invoke(null, call); // the tests are compiled for Java 17
        call.get();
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

package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.commons.dbcp2.BasicDataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** A job whose clean-up is refused leaves no session, with its settings and locks, to the pool's next user. */
@ParameterizedClass
@CsvSource({"POSTGRES,hikari", "POSTGRES,wrapped", "POSTGRES,dbcp", "POSTGRES,tomcat", "MARIADB,hikari", "MARIADB,wrapped",
    "MARIADB,dbcp", "MARIADB,tomcat"})
class DiscardTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private final String url;
    private final Sessions sessions;
    private final FencedDataSource dataSource;
    /** HikariCP evicts a connection itself, so even those who bypass the wrapper never meet it. */
    private final DataSource nextUsers;
    private AutoCloseable closePool;
    private Lease lease;
    private Fence fence;
    private String used;

    DiscardTest(DatabaseServer server, String kind) {
        this.url = server.urlOrSkip();
        this.sessions = new Sessions(url);
        DataSource pool = poolOfOne(kind);
        this.dataSource = new FencedDataSource(pool);
        this.nextUsers = kind.equals("hikari") ? pool : dataSource;
    }

    private DataSource poolOfOne(String kind) {
        if (kind.equals("dbcp")) {
            BasicDataSource pool = new BasicDataSource();
            pool.setUrl(url);
            pool.setUsername(Databases.superuser(url));
            pool.setMaxTotal(1);
            closePool = pool;
            return pool;
        }
        if (kind.equals("tomcat")) {
            var pool = new org.apache.tomcat.jdbc.pool.DataSource();
            pool.setUrl(url);
            pool.setUsername(Databases.superuser(url));
            pool.setMaxActive(1);
            closePool = pool::close;
            return pool;
        }
        HikariDataSource pool = Databases.pool(url);
        pool.setMaximumPoolSize(1);
        closePool = pool;
        return kind.equals("hikari") ? pool : new DelegatingDataSource(pool);
    }

    @BeforeEach
    void useAConnection() throws SQLException {
        Databases.empty(url);
        lease = FENCEPOST.client().lease("payroll").ttl(Databases.LONG).waitUpTo(Databases.LONG).acquire();
        fence = dataSource.fence(lease);
        try (Connection connection = dataSource.getConnection()) {
            used = sessions.id(connection);
            Operations.execute(connection, Databases.isPostgres(url) ? "SET lock_timeout = 0" : "SET @tenant = 1");
        }
    }

    @AfterEach
    void leave() throws Exception {
        fence.close();
        lease.close();
        closePool.close();
    }

    private String nextSession() throws SQLException {
        fence.close();
        try (Connection connection = nextUsers.getConnection()) {
            return sessions.id(connection);
        }
    }

    private void assertCleanUpRefused() {
        assertThatThrownBy(() -> new JdbcTemplate(dataSource).execute("SELECT 1")).isInstanceOf(DataAccessException.class);
    }

    private void assertDiscarded() throws SQLException {
        sessions.awaitEnd(used);
        assertThat(nextSession()).isNotEqualTo(used);
    }

    @Test
    void aJobThatEndsNormallyCostsNoConnection() throws SQLException {
        assertThatThrownBy(() -> new JdbcTemplate(dataSource).execute("SELECT missing")).isInstanceOf(DataAccessException.class);
        assertThat(nextSession()).isEqualTo(used);
    }

    @Test
    void aRefusedJobThatHasOnlyUsedRowsCostsNoConnection() throws SQLException {
        fence.close();
        fence = dataSource.fence(lease);
        new JdbcTemplate(dataSource).update(Databases.insert("a"));
        Databases.replace(FENCEPOST, url, "payroll");
        assertCleanUpRefused();
        assertThat(nextSession()).isEqualTo(used);
    }

    @Test
    void aCommentHidesNoCall() throws SQLException {
        fence.close();
        fence = dataSource.fence(lease);
        String call = Databases.isPostgres(url) ? "setseed(0.5)" : "GET_LOCK/**/('tenant', 0)";
        new JdbcTemplate(dataSource).execute("-- name\n/* name */ SELECT " + call);
        FENCEPOST.revoke("payroll");
        assertCleanUpRefused();
        assertDiscarded();
    }

    @Test
    void aConnectionInThePoolIsClosedAfterALoss() throws SQLException {
        FENCEPOST.revoke("payroll");
        assertCleanUpRefused();
        assertDiscarded();
    }

    @Test
    void aConnectionIsClosedAfterAStaleToken() throws SQLException {
        Databases.replace(FENCEPOST, url, "payroll");
        assertCleanUpRefused();
        assertDiscarded();
    }

    @Test
    void aConnectionIsClosedIfItIsUsedAfterTheScope() throws SQLException {
        try (Connection connection = dataSource.getConnection()) {
            fence.close();
            assertThatThrownBy(() -> sessions.id(connection)).hasMessageContaining("is closed");
        }
        assertDiscarded();
    }

    @Test
    void anotherRequestKeepsTheConnectionUntilItReturnsIt() throws SQLException {
        try (Connection other = Databases.elsewhere(nextUsers::getConnection)) {
            assertThat(Databases.elsewhere(() -> sessions.id(other))).isEqualTo(used);
            FENCEPOST.revoke("payroll");
            assertCleanUpRefused();
            assertThat(Databases.elsewhere(() -> sessions.id(other))).isEqualTo(used);
        }
        assertThat(nextSession()).isNotEqualTo(used);
    }
}

package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.Refusal;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.sql.Statement;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Gives each test a lease, an open fence, and a connection in it. */
abstract class FencedJob {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    final String url;
    final HikariDataSource pool;
    final FencedDataSource dataSource;
    Lease lease;
    Fence fence;
    Connection connection;
    Statement statement;

    FencedJob(DatabaseServer server) {
        this.url = server.urlOrSkip();
        this.pool = Databases.pool(url);
        this.dataSource = new FencedDataSource(pool);
    }

    @BeforeEach
    void enter() throws SQLException {
        Databases.empty(url);
        lease = FENCEPOST.client().lease("payroll").ttl(Databases.LONG).waitUpTo(Databases.LONG).acquire();
        fence = dataSource.fence(lease);
        connection = dataSource.getConnection();
        statement = connection.createStatement();
    }

    @AfterEach
    void leave() throws SQLException {
        fence.close();
        lease.close();
        connection.close();
        dataSource.close();
        assertThat(pool.isClosed()).isTrue();
    }

    boolean postgres() {
        return Databases.isPostgres(url);
    }

    void replace() {
        Databases.replace(FENCEPOST, url, "payroll");
    }

    void assertStale(ThrowingCallable call) {
        Throwable error = catchThrowable(call);
        assertThat(error).isInstanceOf(SQLNonTransientException.class);
        assertThat(Refusal.of(error)).contains(Refusal.STALE_TOKEN);
        assertThat(lease.isHeld()).isFalse();
    }
}

package features;

import static features.Operations.execute;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.Refusal;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.BeforeParameterizedClassInvocation;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** Former holders are shut out on each target of a routing data source, before the job reads there. */
@ParameterizedClass
@EnumSource(DatabaseServer.class)
class RoutingTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private final String url;
    private final boolean postgres;
    private final HikariDataSource tenant;
    /** Without a target, it throws IllegalStateException, as AbstractRoutingDataSource does. */
    private final DelegatingDataSource router = new DelegatingDataSource();
    private final FencedDataSource dataSource = new FencedDataSource(router);
    private final Lease lease;

    RoutingTest(DatabaseServer server) {
        this.url = server.urlOrSkip();
        this.postgres = Databases.isPostgres(url);
        this.tenant = Databases.pool(url.replace("/shop", "/tenant"));
        this.lease = FENCEPOST.client().lease("routed").ttl(Databases.LONG).waitUpTo(Databases.LONG).acquire();
        tenant.setMaximumPoolSize(1);
        router.setTargetDataSource(Databases.admin(url).getDataSource());
    }

    @BeforeParameterizedClassInvocation
    static void createTenant(DatabaseServer server) throws Exception {
        String url = server.urlOrSkip();
        Databases.empty(url);
        Databases.admin(url).execute("CREATE DATABASE tenant");
        JdbcTemplate admin = Databases.admin(url.replace("/shop", "/tenant"));
        admin.execute("CREATE TABLE orders (id int)");
        admin.execute("CREATE USER reader");
        admin.execute("GRANT SELECT ON orders TO reader");
        List<String> command = new ArrayList<>(
                List.of(System.getenv("FENCEPOST_BIN"), "guard", "sql", "--dialect", server.name().toLowerCase(Locale.ROOT)));
        String port = String.valueOf(URI.create(url.substring("jdbc:".length())).getPort());
        List<String> client = List.of(server == DatabaseServer.MYSQL ? "mysql" : "mariadb", "-h127.0.0.1", "-P" + port, "-uroot", "tenant");
        if (Databases.isPostgres(url)) {
            admin.execute("CREATE SCHEMA north; CREATE TABLE north.orders (id int)");
            command.addAll(List.of("--protect", "public.orders", "--protect", "north.orders"));
            client = List.of("psql", "-Xq", "-h127.0.0.1", "-p" + port, "-Upostgres", "tenant");
        }
        List<Process> pipeline =
                ProcessBuilder.startPipeline(List.of(new ProcessBuilder(command), new ProcessBuilder(client).redirectErrorStream(true)));
        List<String> output = pipeline.get(1).inputReader().lines().toList();
        for (Process process : pipeline) {
            assertThat(process.waitFor()).as("installing the guard: %s", output).isZero();
        }
    }

    @AfterEach
    void leave() {
        lease.close();
        tenant.close();
    }

    private void assertFormerHolderRefused(String resource) throws SQLException {
        try (Connection former = Databases.admin(tenant.getJdbcUrl()).getDataSource().getConnection()) {
            former.setAutoCommit(false);
            String call = (postgres ? "SELECT" : "CALL") + " fencepost_guard('" + resource + "', 'routed', " + (lease.token() - 1) + ")";
            assertThat(Refusal.of(catchThrowable(() -> execute(former, call)))).contains(Refusal.STALE_TOKEN);
        }
    }

    /** Reads, and commits nothing. */
    private static void read(Connection connection, String how) throws SQLException {
        if (how.equals("read-only")) {
            connection.setReadOnly(true);
        }
        connection.setAutoCommit(how.equals("auto-commit"));
        if (how.startsWith("SET")) {
            execute(connection, how);
        }
        assertThat(Operations.value(connection, "SELECT count(*) FROM orders")).isEqualTo("0");
    }

    @ParameterizedTest
    @ValueSource(strings = {"auto-commit", "read-only", "rolled back", "read-only pool", "no default", "SET TRANSACTION READ ONLY",
        "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"})
    void inAnotherDatabase(String how) throws SQLException {
        tenant.setReadOnly(how.equals("read-only pool"));
        if (how.equals("no default")) {
            router.setTargetDataSource(null);
        }
        try (Fence fence = dataSource.fence(lease, "orders")) {
            router.setTargetDataSource(tenant);
            try (Connection connection = dataSource.getConnection()) {
                read(connection, how);
            }
            assertFormerHolderRefused("orders");
        }
    }

    @Test
    void behindALazyProxyThatRoutesAtTheFirstStatement() throws SQLException {
        FencedDataSource lazy = new FencedDataSource(new LazyConnectionDataSourceProxy(router));
        try (Fence fence = lazy.fence(lease, "orders"); Connection connection = lazy.getConnection()) {
            connection.setAutoCommit(false);
            router.setTargetDataSource(tenant);
            read(connection, "read-only");
        }
        assertFormerHolderRefused("orders");
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void onTheSameConnectionAfterTheRouterHasSwitchedIt(boolean autoCommit) throws SQLException {
        tenant.setMaximumPoolSize(autoCommit ? 1 : 2);
        tenant.setAutoCommit(autoCommit);
        router.setTargetDataSource(after(postgres ? "SET search_path = public" : "USE shop"));
        try (Fence fence = dataSource.fence(lease, "orders")) {
            router.setTargetDataSource(after(postgres ? "SET search_path = north" : "USE tenant"));
            try (Connection connection = dataSource.getConnection()) {
                read(connection, "SET TRANSACTION READ ONLY");
                assertThat(Operations.value(connection, postgres ? "SHOW search_path" : "SELECT DATABASE()")).isIn("north", "tenant");
            }
            assertFormerHolderRefused(postgres ? "north.orders" : "orders");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"setSchema", "SET LOCAL search_path = north", "SELECT set_config('search_path', 'north', false)"})
    void afterTheJobHasChangedItsSchemaInATransaction(String how) throws SQLException {
        assumeTrue(postgres, "the fence refuses USE");
        tenant.setMaximumPoolSize(2);
        router.setTargetDataSource(tenant);
        try (Fence fence = dataSource.fence(lease, "orders"); Connection connection = dataSource.getConnection()) {
            read(connection, "rolled back");
            if (how.equals("setSchema")) {
                connection.setSchema("north");
            } else {
                execute(connection, how);
            }
            read(connection, "rolled back");
        }
        assertFormerHolderRefused("north.orders");
    }

    @ParameterizedTest
    @ValueSource(strings = {"setSchema", "bound", "read-only", "SET LOCAL search_path = north", "SET search_path = north",
        "/* name */ SET LOCAL SCHEMA /* of the tenant */ 'north'",
        "SELECT set_config('search_path', 'north', true)", "SET LOCAL search_path = north; SET LOCAL work_mem = '8MB'"})
    void withOneConnectionIfTheTransactionBeginsWithItsSettings(String how) throws SQLException {
        assumeTrue(postgres, "the fence refuses USE");
        router.setTargetDataSource(tenant);
        try (Fence fence = dataSource.fence(lease, "orders"); Connection connection = dataSource.getConnection()) {
            connection.setReadOnly(how.equals("read-only"));
            connection.setAutoCommit(false);
            execute(connection, "SET LOCAL lock_timeout = '7h'");
            switch (how) {
                case "setSchema", "read-only" -> connection.setSchema("north");
                case "bound" -> new JdbcTemplate(new SingleConnectionDataSource(connection, true))
                        .queryForList("SELECT set_config('search_path', ?, true)", "north");
                default -> execute(connection, how);
            }
            read(connection, "rolled back");
            assertFormerHolderRefused("north.orders");
            assertThat(Operations.value(connection, "SHOW search_path")).isEqualTo("north");
            assertThat(Operations.value(connection, "SHOW lock_timeout")).isEqualTo("7h");
            assertThat(Operations.value(connection, "SHOW transaction_read_only")).isEqualTo(how.equals("read-only") ? "on" : "off");
            if (!how.equals("read-only")) {
                execute(connection, "INSERT INTO public.orders VALUES (1)"); // which needs the guard
            }
        }
    }

    @Test
    void aSchemaThatChangesNoResourceNeedsNoSecondConnection() throws SQLException {
        assumeTrue(postgres, "the fence refuses USE");
        router.setTargetDataSource(tenant);
        try (Fence fence = dataSource.fence(lease, "north.orders"); Connection connection = dataSource.getConnection()) {
            read(connection, "SET LOCAL search_path = north");
        }
    }

    private DataSource after(String sql) {
        return new DelegatingDataSource(tenant) {
            @Override
            public Connection getConnection() throws SQLException {
                Connection connection = super.getConnection();
                execute(connection, sql);
                return connection;
            }
        };
    }

    @Test
    void aDatabaseWithoutTheGuardCanOnlyBeRead() throws SQLException {
        try (Fence fence = dataSource.fence(lease)) {
            router.setTargetDataSource(Databases.admin(url.replace("/shop", postgres ? "/postgres" : "/mysql")).getDataSource());
            try (Connection connection = dataSource.getConnection()) {
                connection.setReadOnly(true);
                assertThat(Operations.value(connection, "SELECT 1")).isEqualTo("1");
                connection.setReadOnly(false);
                assertThatThrownBy(() -> execute(connection, "SELECT 1")).hasMessageContaining("not installed");
            }
        }
    }

    @Test
    void aReadOnlyServerIsReadAndNeverWritten() throws SQLException {
        assumeTrue(!postgres, "PostgreSQL would need a second server");
        try (Fence fence = dataSource.fence(lease, "unseen")) {
            Databases.admin(url).execute("SET GLOBAL read_only = 1"); // which doesn't bind root
            router.setTargetDataSource(tenant);
            JdbcTemplate jdbc = new JdbcTemplate(dataSource);
            assertThat(jdbc.queryForList("SELECT * FROM fencepost_watermarks WHERE resource = 'unseen'")).isEmpty();
            assertThatThrownBy(() -> jdbc.update("INSERT INTO orders VALUES (1)")).hasMessageContaining("READ ONLY");
        } finally {
            Databases.admin(url).execute("SET GLOBAL read_only = 0");
        }
    }

    @Test
    void aTargetWhoseUserMayOnlyReadCanBeReadButNotWrittenAfterwards() throws SQLException {
        tenant.setUsername("reader");
        try (Fence fence = dataSource.fence(lease, "orders")) {
            router.setTargetDataSource(tenant);
            try (Connection connection = dataSource.getConnection()) {
                read(connection, "read-only");
            }
            router.setTargetDataSource(Databases.admin(tenant.getJdbcUrl()).getDataSource());
            for (int attempt = 0; attempt < 2; attempt++) {
                assertThatThrownBy(() -> new JdbcTemplate(dataSource).update("INSERT INTO orders VALUES (1)"))
                        .hasMessageContaining("may not call the guard");
            }
        }
    }

    @Test
    void aTargetWhereTheResourceHasAnotherLeaseCanOnlyBeRead() throws SQLException {
        try (Lease other = FENCEPOST.client().lease("other").ttl(Databases.LONG).waitUpTo(Databases.LONG).acquire()) {
            new FencedDataSource(tenant).fence(other, "reports").close();
        }
        try (Fence fence = dataSource.fence(lease, "reports")) {
            router.setTargetDataSource(tenant);
            try (Connection connection = dataSource.getConnection()) {
                read(connection, "read-only");
            }
            assertThat(Refusal.of(catchThrowable(() -> new JdbcTemplate(dataSource).execute("SELECT 1")))).contains(Refusal.WRONG_LEASE);
        }
    }
}

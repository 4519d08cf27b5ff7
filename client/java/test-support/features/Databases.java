package features;

import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Lease;
import fencepost.jdbc.FencedDataSource;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.DatabaseServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** What several tests do with their databases. */
final class Databases {
    /** It outlasts every test, so a holder never notices by itself that it was replaced. */
    static final Duration LONG = Duration.ofHours(1);

    private Databases() {
    }

    /** Returns null if PostgreSQL is not installed, because JUnit initializes even a class that it skips. */
    static String postgres() {
        return DatabaseServer.POSTGRES.url().orElse(null);
    }

    static String postgresWithoutGuard() {
        return DatabaseServer.POSTGRES.url().map(url -> url.replace("/shop", "/template1")).orElse(null);
    }

    static boolean isPostgres(String url) {
        return url.startsWith("jdbc:postgresql:");
    }

    static String superuser(String url) {
        return isPostgres(url) ? "postgres" : "root";
    }

    static HikariDataSource pool(String url) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(url);
        pool.setUsername(superuser(url));
        pool.setMinimumIdle(0);
        pool.setConnectionTimeout(Duration.ofMinutes(3).toMillis());
        return pool;
    }

    /** Returns a template that is never fenced. */
    static JdbcTemplate admin(String url) {
        return new JdbcTemplate(new DriverManagerDataSource(url, superuser(url), ""));
    }

    static void empty(String url) {
        admin(url).update("DELETE FROM entries");
        admin(url).update("DELETE FROM " + (isPostgres(url) ? "fencepost.watermarks" : "fencepost_watermarks"));
    }

    static List<String> labels(String url) {
        return admin(url).queryForList("SELECT label FROM entries ORDER BY id", String.class);
    }

    static String insert(String label) {
        return "INSERT INTO entries (label, token) VALUES ('" + label + "', 0)";
    }

    /** Replaces the holder without telling it, lets the successor fence the database, and frees the lease. */
    static void replace(FencepostExtension fencepost, String url, String name, String... resources) {
        elsewhere(() -> {
            try (Lease successor = fencepost.replace(name)) {
                new FencedDataSource(admin(url).getDataSource()).fence(successor, resources).close();
            }
            return null;
        });
    }

    /** Runs work on another thread, which is in no lease and no transaction. */
    static <T> T elsewhere(Callable<T> work) {
        FutureTask<T> task = new FutureTask<>(work);
        new Thread(task).start();
        try {
            return task.get();
        } catch (Exception e) {
            throw new AssertionError(e);
        }
    }

    static void await(String what, BooleanSupplier condition) {
        long start = System.nanoTime();
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() - start > Duration.ofMinutes(2).toNanos()) {
                throw new AssertionError("timed out waiting until " + what);
            }
            LockSupport.parkNanos(Duration.ofMillis(20).toNanos());
        }
    }
}

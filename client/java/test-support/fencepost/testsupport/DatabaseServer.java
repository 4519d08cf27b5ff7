package fencepost.testsupport;

import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.util.Locale;
import java.util.Optional;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** A private server from scripts/test-database.sh. It starts when a test first needs it, and stops with the JVM. */
public enum DatabaseServer {
    POSTGRES("postgresql"),
    /** MariaDB's driver also serves MySQL, whose own is under the GPL. */
    MYSQL("mariadb"),
    MARIADB("mariadb");

    private static final int EXIT_NOT_INSTALLED = 3;

    private final String driver;
    private String url;
    private String skipReason;

    DatabaseServer(String driver) {
        this.driver = driver;
    }

    /** Returns the JDBC URL of the database with the guard, or nothing if the server is not installed. */
    public synchronized Optional<String> url() {
        if (url == null && skipReason == null) {
            try {
                start();
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        return Optional.ofNullable(url);
    }

    /** Like {@link #url}, but skips the running test if the server is not installed. */
    public synchronized String urlOrSkip() {
        Optional<String> found = url();
        assumeTrue(found.isPresent(), skipReason);
        return found.orElseThrow();
    }

    static boolean hasPostgres() {
        return POSTGRES.url().isPresent();
    }

    private void start() throws IOException {
        String dialect = name().toLowerCase(Locale.ROOT);
        String script = System.getProperty("scripts.directory") + "/test-database.sh";
        Process process = new ProcessBuilder(script, dialect).redirectErrorStream(true).start();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(process)));

        BufferedReader output = process.inputReader();
        StringBuilder log = new StringBuilder();
        for (String line = output.readLine(); line != null; line = output.readLine()) {
            if (line.startsWith(dialect + "://")) {
                url = prepare(URI.create(line));
                return;
            }
            log.append(line).append('\n');
        }

        int status = process.onExit().join().exitValue();
        if (status != EXIT_NOT_INSTALLED || "all".equals(System.getenv("FENCEPOST_TEST_TOOLS"))) {
            throw new IllegalStateException("starting " + dialect + " failed with status " + status + ": " + log);
        }
        skipReason = log.toString().strip();
        // Maven counts skipped tests, but doesn't print their reasons.
        System.err.println("Skipping the tests on " + dialect + ": " + skipReason);
    }

    /** Returns the JDBC URL. On PostgreSQL, it also creates the unprivileged user of the Spring applications. */
    private String prepare(URI server) {
        String jdbcUrl = "jdbc:" + driver + "://" + server.getHost() + ":" + server.getPort() + server.getPath();
        if (this == POSTGRES) {
            JdbcTemplate admin = new JdbcTemplate(new DriverManagerDataSource(jdbcUrl, server.getUserInfo(), ""));
            admin.execute("CREATE ROLE app LOGIN");
            admin.execute("GRANT SELECT, INSERT, UPDATE, DELETE ON entries TO app");
        }
        return jdbcUrl;
    }

    private static void stop(Process process) {
        try {
            process.getOutputStream().close();
        } catch (IOException e) {
            // The process has ended.
        }
        process.onExit().join();
    }
}

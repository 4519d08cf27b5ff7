package runner;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Fencepost;
import fencepost.jdbc.FencedDataSource;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** Carries out the jobs of the README with HikariCP and Spring's transactions, through Hibernate or JdbcTemplate. */
public final class Runner {
    private Runner() {
    }

    public static void main(String[] args) throws IOException {
        PrintStream answers = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        System.setOut(System.err);
        ((ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.WARN);
        BufferedReader jobs = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        ObjectMapper json = new ObjectMapper();
        // Hibernate is slow to start, so it stays while the pool below it changes.
        DelegatingDataSource currentPool = new DelegatingDataSource();
        FencedDataSource dataSource = new FencedDataSource(currentPool);
        Map<String, Orm> orms = new HashMap<>();
        try (Fencepost client = Fencepost.fromEnvironment()) {
            for (String line = jobs.readLine(); line != null; line = jobs.readLine()) {
                JsonNode request = json.readTree(line);
                Object answer;
                try (HikariDataSource pool = pool(request)) {
                    currentPool.setTargetDataSource(pool);
                    Orm orm = orms.computeIfAbsent(request.path("dialect").asText(), dialect -> Orm.open(args[0], dataSource));
                    answer = new Job(client, dataSource, orm).carryOut(request);
                }
                answers.println(json.writeValueAsString(answer));
            }
        }
    }

    private static HikariDataSource pool(JsonNode job) {
        String dialect = job.path("dialect").asText();
        String scheme = dialect.equals("postgres") ? "postgresql" : "mariadb"; // MariaDB's driver also serves MySQL
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:%s://127.0.0.1:%d/%s".formatted(scheme, job.path("port").asInt(), job.path("database").asText()));
        pool.setUsername(job.path("user").asText());
        pool.setMaximumPoolSize(job.path("pool").asInt());
        pool.setMinimumIdle(0);
        pool.setConnectionTimeout(Duration.ofMinutes(3).toMillis());
        return pool;
    }
}

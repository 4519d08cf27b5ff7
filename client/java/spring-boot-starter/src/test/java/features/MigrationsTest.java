package features;

import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.jdbc.StaleTokenException;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.NeedsPostgres;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;

/** Flyway and Liquibase log in as their own user, and install the guard in an empty database, as the guide says. */
@NeedsPostgres
@Tag("costly")
class MigrationsTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static final String ORDERS = "CREATE TABLE orders (id int); GRANT ALL ON orders TO app";

    @Configuration
    @EnableAutoConfiguration(excludeName = {
        "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration",
        "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration"})
    @Import(Contexts.Runner.class)
    static class Shop {
    }

    static String guardSql(String dialect) throws IOException {
        Process process = new ProcessBuilder(System.getenv("FENCEPOST_BIN"), "guard", "sql", "--dialect", dialect).start();
        try (var output = process.inputReader()) {
            return String.join("\n", output.lines().toList());
        }
    }

    private static void migrateAndRun(String tool, String... settings) {
        Databases.admin(URL).execute("CREATE DATABASE " + tool);
        String url = URL.replace("/shop", "/" + tool);
        List<String> args = new ArrayList<>(List.of(settings));
        args.addAll(List.of("--spring.datasource.url=" + url, "--spring.datasource.username=app", "--spring." + tool + ".user=postgres",
                "--spring.main.lazy-initialization=true", "--spring.data.jpa.repositories.enabled=false",
                "--fencepost.ttl=1h", "--logging.level.root=warn"));
        try (var app = SpringApplication.run(Shop.class, args.toArray(String[]::new))) {
            assertThatThrownBy(() -> app.getBean(Contexts.Runner.class).run(() -> {
                Databases.replace(FENCEPOST, url, "job");
                app.getBean(JdbcTemplate.class).execute("INSERT INTO orders VALUES (1)");
            })).isInstanceOf(StaleTokenException.class);
        }
    }

    @Test
    void flywayInstallsTheGuard(@TempDir Path dir) throws IOException {
        Files.writeString(dir.resolve("V1__orders.sql"), ORDERS);
        Files.writeString(dir.resolve("R__fencepost.sql"), guardSql("postgres"));
        Files.writeString(dir.resolve("R__fencepost.sql.conf"), "executeInTransaction=false\n");

        migrateAndRun("flyway", "--spring.liquibase.enabled=false", "--spring.flyway.locations=filesystem:" + dir);
    }

    @Test
    void liquibaseInstallsTheGuard(@TempDir Path dir) throws IOException {
        Files.writeString(dir.resolve("fencepost.sql"), guardSql("postgres"));
        Path changes = Files.writeString(dir.resolve("changes.yaml"), """
                databaseChangeLog:
                  - changeSet:
                      id: fencepost
                      author: shop
                      dbms: postgresql
                      runOnChange: true
                      runInTransaction: false
                      changes:
                        - sqlFile: {path: fencepost.sql, relativeToChangelogFile: true, splitStatements: false, stripComments: false}
                  - changeSet: {id: orders, author: shop, changes: [sql: {sql: "%s"}]}
                """.formatted(ORDERS));

        migrateAndRun("liquibase", "--spring.flyway.enabled=false", "--spring.liquibase.change-log=file:" + changes,
                "--spring.liquibase.analytics-enabled=false");
    }
}

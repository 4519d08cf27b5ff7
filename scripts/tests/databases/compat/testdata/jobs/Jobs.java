import com.zaxxer.hikari.HikariDataSource;
import fencepost.client.Fencepost;
import fencepost.client.Lease;
import fencepost.jdbc.Fence;
import fencepost.jdbc.FencedDataSource;
import fencepost.spring.FencepostAutoConfiguration;
import fencepost.spring.Leased;
import java.io.ByteArrayOutputStream;
import java.sql.Connection;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.util.Assert;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** Jobs that were written for 0.3.0, and their relatives with a late write. It prints the outcome of each. */
public final class Jobs {
    private static final Duration LONG = Duration.ofHours(1);
    private static final Fencepost CLIENT = Fencepost.fromEnvironment();
    private static DriverManagerDataSource postgres;
    private static JdbcTemplate jdbc;

    interface Job<T> {
        void run(T input) throws Exception;
    }

    record Total(int cents) implements Supplier<String> {
        @Override
        public String get() {
            return cents + " cents";
        }
    }

    record Writer(String label) implements Supplier<String> {
        @Override
        public String get() {
            return write(label);
        }
    }

    @EnableAsync
    public static class Service {
        @Async
        @Leased("mail")
        public CompletableFuture<String> mail() {
            write("mailed");
            CompletableFuture<String> mail = new CompletableFuture<>();
            return mail.completeAsync(() -> {
                for (int i = 0; i < 60_000 && mail.getNumberOfDependents() == 0; i++) { // until somebody waits for it
                    LockSupport.parkNanos(10_000_000);
                }
                return "sent";
            });
        }

        @Async
        @Leased("future")
        public CompletableFuture<Void> lateFuture() {
            Lease lease = Lease.current().orElseThrow();
            new JdbcTemplate(postgres).queryForList("SELECT fencepost_guard('lease:future', 'future', ?)", lease.token() + 1);
            return CompletableFuture.runAsync(lease.wrap((Runnable) () -> write("late")));
        }

        @Leased("job")
        public Object task(Callable<String> result) {
            return result;
        }

        @Leased("job")
        public Supplier<String> supplier(Supplier<String> result) {
            return result;
        }
    }

    public static class Downloads {
        @Leased("job")
        public ResponseEntity<StreamingResponseBody> download(StreamingResponseBody body) {
            return ResponseEntity.ok(body);
        }
    }

    private Jobs() {
    }

    public static void main(String[] args) {
        System.setProperty("fencepost.ttl", "1h");
        postgres = new DriverManagerDataSource("jdbc:postgresql://127.0.0.1:" + args[0] + "/" + args[2] + "?user=postgres");
        String mariadb = "jdbc:mariadb://127.0.0.1:" + args[1] + "/" + args[2] + "?user=root";

        inSpring("mail", Service.class, service -> expect("sent", service.mail().get()));
        inSpring("lateFuture", Service.class, service -> service.lateFuture().get());
        inSpring("download", Downloads.class, service -> expect("A", download(service, out -> out.write('A'))));
        inSpring("lateDownload", Downloads.class, service -> download(service, out -> write("late")));
        inSpring("callable", Service.class, service -> expect("a", ((Callable<?>) service.task(() -> "a")).call()));
        inSpring("lateCallable", Service.class, service -> ((Callable<?>) service.task(() -> write("late"))).call());
        inSpring("record", Service.class, service -> expect(7, ((Total) service.supplier(new Total(7))).cents()));
        inSpring("lateRecord", Service.class, service -> service.supplier(new Writer("late")).get());

        report("catalog", mariadb + "&useCatalogTerm=SCHEMA", url -> setCatalog(url, args[2]));
        report("lateCatalog", mariadb, url -> setCatalog(url, "mysql"));
        report("searchPath", 1, size -> inTenant(size, true));
        report("lateSearchPath", 2, size -> new JdbcTemplate(postgres)
                .queryForList("SELECT fencepost_guard('north.orders', 'tenants', ?)", inTenant(size, false) - 1));
    }

    private static <T> void report(String name, T input, Job<T> job) {
        try {
            job.run(input);
            System.out.println(name + ": ok");
        } catch (Exception e) {
            for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                System.out.println(name + ": " + cause);
            }
        }
    }

    private static <T> void inSpring(String name, Class<T> bean, Job<T> job) {
        report(name, new AnnotationConfigApplicationContext(), context -> {
            try (context) {
                context.registerBean("dataSource", DataSource.class, () -> postgres);
                context.register(bean, FencepostAutoConfiguration.class);
                context.refresh();
                jdbc = new JdbcTemplate(context.getBean(DataSource.class));
                job.run(context.getBean(bean));
            }
        });
    }

    private static void expect(Object want, Object got) {
        Assert.state(want.equals(got), "got " + got + ", want " + want);
    }

    private static String write(String label) {
        jdbc.update("INSERT INTO entries (label) VALUES (?)", label);
        return label;
    }

    private static String download(Downloads service, StreamingResponseBody body) throws Exception {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        service.download(body).getBody().writeTo(bytes);
        return bytes.toString();
    }

    private static void setCatalog(String url, String database) throws Exception {
        FencedDataSource source = new FencedDataSource(new DriverManagerDataSource(url));
        try (Lease lease = CLIENT.lease("catalog").ttl(LONG).waitUpTo(LONG).acquire();
                Fence fence = source.fence(lease);
                Connection connection = source.getConnection()) {
            connection.setCatalog(database);
            connection.createStatement().execute("INSERT INTO entries (label) VALUES ('used')");
        }
    }

    /** Returns the job's token. */
    private static long inTenant(int poolSize, boolean commit) throws Exception {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(postgres.getUrl());
        pool.setMaximumPoolSize(poolSize);
        try (FencedDataSource source = new FencedDataSource(pool);
                Lease lease = CLIENT.lease("tenants").ttl(LONG).waitUpTo(LONG).acquire();
                Fence fence = source.fence(lease, "orders");
                Connection connection = source.getConnection()) {
            connection.setAutoCommit(false);
            connection.createStatement().execute("SET LOCAL search_path = north");
            connection.createStatement().execute("INSERT INTO entries SELECT count(*) FROM orders");
            if (commit) {
                connection.commit();
                expect(1, new JdbcTemplate(postgres).queryForList("SELECT * FROM north.entries").size());
            }
            return lease.token();
        }
    }
}

package features;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import fencepost.client.Lease;
import fencepost.client.LeaseLostException;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.StaleTokenException;
import fencepost.junit.FencepostExtension;
import fencepost.testsupport.NeedsPostgres;
import java.io.IOException;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.jdbc.DataSourceBuilder;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.context.support.SimpleThreadScope;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.SimpleDriverDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Applications with several pools, or with a router. */
@NeedsPostgres
@Tag("costly")
class DataSourcesTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    private static final String URL = Databases.postgres();
    private static final String PROPERTY = "fencepost.fence.data-sources=";
    private static final ThreadLocal<String> TENANT = new ThreadLocal<>();
    private static String tenantUrl;

    static class Router extends AbstractRoutingDataSource {
        @Override
        protected Object determineCurrentLookupKey() {
            return TENANT.get();
        }
    }

    static class ScopedPool {
        @Bean
        @Scope(value = "thread", proxyMode = ScopedProxyMode.INTERFACES)
        DataSource second() {
            return pool(URL);
        }
    }

    @BeforeAll
    static void createTenant() throws IOException {
        Databases.admin(URL).execute("CREATE DATABASE tenant");
        tenantUrl = URL.replace("/shop", "/tenant");
        Databases.admin(tenantUrl).execute(MigrationsTest.guardSql("postgres"));
        Databases.admin(tenantUrl).execute("CREATE TABLE entries (id serial, label text, token bigint)");
    }

    private static DataSource pool(String url) {
        return Databases.admin(url).getDataSource();
    }

    private static DataSource router(String kind) {
        Router router = new Router();
        router.setTargetDataSources(Map.of("other", pool(tenantUrl)));
        if (!kind.contains("no default")) {
            router.setDefaultTargetDataSource(pool(URL));
        }
        router.afterPropertiesSet();
        return kind.contains("lazy") ? new LazyConnectionDataSourceProxy(router) : router;
    }

    private static void readOnly(DataSource dataSource) {
        var template = new TransactionTemplate(new JdbcTransactionManager(dataSource));
        template.setReadOnly(true);
        template.executeWithoutResult(status -> new JdbcTemplate(dataSource).queryForList("SELECT * FROM entries"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"plain", "lazy", "no default", "lazy, no default"})
    void aFormerHolderIsShutOutOfATenantByTheJobsFirstRead(String kind) throws SQLException {
        Databases.empty(URL);
        Databases.empty(tenantUrl);
        FencedDataSource formers = new FencedDataSource(pool(tenantUrl));
        try (var app = Contexts.start(FENCEPOST, Contexts.with(router(kind), Contexts.Runner.class));
                Lease former = FENCEPOST.client().lease("job").ttl(Databases.LONG).acquire();
                var fence = formers.fence(former)) {
            FENCEPOST.replace("job").close();
            DataSource dataSource = app.getBean(DataSource.class);

            app.getBean(Contexts.Runner.class).run(() -> {
                TENANT.set("other");
                readOnly(dataSource);
                assertThatThrownBy(() -> new JdbcTemplate(formers).update(Databases.insert("former")))
                        .hasStackTraceContaining("StaleTokenException");
                new JdbcTemplate(dataSource).update(Databases.insert("successor"));
            });
        } finally {
            TENANT.remove();
        }
        assertThat(Databases.labels(tenantUrl)).containsExactly("successor");
    }

    /** Starts an application that must be refused, and returns the lines that the error offers. */
    private static List<String> offeredLines(Consumer<AnnotationConfigApplicationContext> beans) {
        Throwable refusal = catchThrowable(() -> Contexts.start(FENCEPOST, beans).close());
        assertThat(refusal).hasMessageContaining("can commit after it has lost its lease");
        return refusal.getMessage().lines().map(String::strip).filter(line -> line.startsWith(PROPERTY)).toList();
    }

    /** Checks that a job can write through the bean, and that a former holder can't. */
    private static void assertFenced(AnnotationConfigApplicationContext app, String bean) {
        Databases.empty(URL);
        DataSource dataSource = app.getBean(bean, DataSource.class);
        JdbcTemplate jdbc = new JdbcTemplate(dataSource);
        var transaction = new TransactionTemplate(new JdbcTransactionManager(dataSource));
        assertThatThrownBy(() -> app.getBean(Contexts.Runner.class).run(() -> {
            jdbc.update(Databases.insert("alone"));
            transaction.executeWithoutResult(status -> jdbc.update(Databases.insert("together")));
            Databases.replace(FENCEPOST, URL, "job");
            jdbc.update(Databases.insert("late"));
        })).as(bean).isInstanceOf(LeaseLostException.class);
        assertThat(Databases.labels(URL)).as(bean).containsExactly("alone", "together");
    }

    private static void addSecond(AnnotationConfigApplicationContext context, String kind) {
        Supplier<DataSource> first = () -> context.getBean("dataSource", DataSource.class);
        switch (kind) {
            case "plain" -> context.registerBean("second", DataSource.class, () -> Databases.pool(URL));
            case "primary" -> context.registerBean("second", DataSource.class, () -> pool(URL), bean -> bean.setPrimary(true));
            case "lazy" -> context.registerBean("second", DataSource.class, () -> pool(URL), bean -> bean.setLazyInit(true));
            case "own fence" -> context.registerBean("second", DataSource.class, () -> new FencedDataSource(pool(URL)));
            case "router" -> context.registerBean("second", DataSource.class, () -> routerTo(first.get()));
            case "lazy wrapper" -> context.registerBean("second", DataSource.class,
                    () -> new LazyConnectionDataSourceProxy(first.get()), bean -> bean.setLazyInit(true));
            case "scoped" -> {
                context.getBeanFactory().registerScope("thread", new SimpleThreadScope());
                context.register(ScopedPool.class);
            }
            default -> throw new IllegalArgumentException(kind);
        }
    }

    private static DataSource routerTo(DataSource target) {
        Router router = new Router();
        router.setTargetDataSources(Map.of());
        router.setDefaultTargetDataSource(target);
        return router;
    }

    @ParameterizedTest
    @ValueSource(strings = {"plain", "primary", "lazy", "own fence", "router", "lazy wrapper", "scoped"})
    void aSecondPoolFailsTheStartWithLinesThatWork(String kind) {
        var beans = Contexts.with(pool(URL), Contexts.Runner.class).andThen(context -> addSecond(context, kind));
        List<String> lines = offeredLines(beans);
        assertThat(lines).containsExactly(PROPERTY + "dataSource,second", PROPERTY + "dataSource");

        try (var app = Contexts.start(FENCEPOST, beans, lines.getFirst())) {
            assertFenced(app, "dataSource");
            assertFenced(app, "second");
        }
        try (var app = Contexts.start(FENCEPOST, beans, lines.getLast())) {
            assertFenced(app, "dataSource");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"lazy", "router"})
    void theLineWorksIfTheDefaultBeanWrapsAnother(String kind) {
        Consumer<AnnotationConfigApplicationContext> beans = context -> {
            context.register(Contexts.Runner.class);
            context.registerBean("target", DataSource.class, () -> Databases.pool(URL));
            context.registerBean("dataSource", DataSource.class, () -> {
                DataSource target = context.getBean("target", DataSource.class);
                return kind.equals("lazy") ? new LazyConnectionDataSourceProxy(target) : routerTo(target);
            });
        };
        try (var app = Contexts.start(FENCEPOST, beans, offeredLines(beans).getFirst())) {
            assertFenced(app, "dataSource");
            assertFenced(app, "target");
        }
    }

    @Test
    void theLineHasTheApplicationsOwnNames() {
        Consumer<AnnotationConfigApplicationContext> beans = context -> {
            context.register(Contexts.Runner.class);
            context.registerBean("orders", DataSource.class, () -> pool(URL));
            context.registerBean("reports", DataSource.class, () -> pool(URL));
        };
        List<String> lines = offeredLines(beans);
        assertThat(lines).containsExactly(PROPERTY + "orders,reports", PROPERTY);
        try (var app = Contexts.start(FENCEPOST, beans, lines.getFirst())) {
            assertFenced(app, "orders");
            assertFenced(app, "reports");
        }
    }

    @Test
    void theLineLeavesOutWhatTheStarterCannotFence() {
        try (var parent = parentWith("inherited", pool(URL))) {
            var beans = Contexts.with(pool(URL), Contexts.Runner.class).andThen(context -> {
                context.setParent(parent);
                context.registerBean("aware", DataSource.class, () -> new TransactionAwareDataSourceProxy(pool(URL)));
                context.registerBean("prototype", DataSource.class, () -> pool(URL), bean -> bean.setScope("prototype"));
            });
            assertThatThrownBy(() -> Contexts.start(FENCEPOST, beans)).hasMessageContaining("can't fence [aware, prototype, inherited]");
            assertThat(offeredLines(beans)).containsExactly(PROPERTY + "dataSource");
            try (var app = Contexts.start(FENCEPOST, beans, PROPERTY + "dataSource")) {
                assertFenced(app, "dataSource");
            }
        }
    }

    @Test
    void anUnfencedDefaultBeanOfAParentContextFailsTheStart() {
        try (var parent = parentWith("dataSource", pool(URL))) {
            assertThatThrownBy(() -> Contexts.start(FENCEPOST, context -> {
                context.setParent(parent);
                context.register(Contexts.Runner.class);
            }).close()).hasMessageContaining("parent context");
        }
    }

    @Test
    void theLineNamesAFencedDataSourceOfAParentContext() {
        try (var parent = parentWith("inherited", new FencedDataSource(pool(URL)))) {
            Consumer<AnnotationConfigApplicationContext> beans = context -> {
                context.setParent(parent);
                context.register(Contexts.Runner.class);
            };
            try (var app = Contexts.start(FENCEPOST, beans, offeredLines(beans).getFirst())) {
                assertFenced(app, "inherited");
            }
        }
    }

    private static AnnotationConfigApplicationContext parentWith(String name, DataSource dataSource) {
        var parent = new AnnotationConfigApplicationContext();
        parent.registerBean(name, DataSource.class, () -> dataSource);
        parent.refresh();
        return parent;
    }

    @Test
    void aWrapperOfTheFencedPoolNeedsNoProperty() {
        var beans = Contexts.with(pool(URL), Contexts.Runner.class).andThen(context -> context.registerBean("decorator", DataSource.class,
                () -> new LazyConnectionDataSourceProxy(context.getBean("dataSource", DataSource.class))));
        try (var app = Contexts.start(FENCEPOST, beans)) {
            assertFenced(app, "decorator");
        }
    }

    @Test
    void onlyAnApplicationWithJobsMustChoose() {
        var beans = Contexts.with(pool(URL), Object.class).andThen(context -> addSecond(context, "plain"));
        assertThat(offeredLines(beans)).as("with ShedLock's provider").contains(PROPERTY + "dataSource,second");
        var withoutJobs = beans.andThen(context -> context.setClassLoader(new StartUpTest.WithoutShedLock()));
        try (var app = Contexts.start(FENCEPOST, withoutJobs)) {
            assertThat(app.getBeanNamesForType(DataSource.class)).containsExactly("dataSource", "second");
        }
    }

    @Test
    void bootCanCopyAPoolAndUnwrappingKeepsTheFence() throws SQLException {
        for (DataSource pool : List.of(Databases.pool(URL), pool(URL))) {
            Databases.empty(URL);
            try (var app = Contexts.start(FENCEPOST, Contexts.with(pool, Contexts.Runner.class))) {
                DataSource bean = app.getBean(DataSource.class);
                DataSource copy = DataSourceBuilder.derivedFrom(bean).type(SimpleDriverDataSource.class).username("app").build();
                assertThat(new JdbcTemplate(copy).queryForObject("SELECT current_user", String.class)).isEqualTo("app");

                JdbcTemplate unwrapped = new JdbcTemplate(bean.unwrap(DataSource.class));
                assertThatThrownBy(() -> app.getBean(Contexts.Runner.class).run(() -> {
                    Databases.replace(FENCEPOST, URL, "job");
                    unwrapped.update(Databases.insert("late"));
                })).isInstanceOf(StaleTokenException.class);
            }
        }
    }

    @Test
    void noPropertyHasTheEffectOfUnfenced() {
        var beans = Contexts.with(new DriverManagerDataSource("jdbc:h2:mem:"), Contexts.Runner.class);
        assertThatThrownBy(() -> Contexts.start(FENCEPOST, beans, "fencepost.junit.unfenced=true", "spring.profiles.active=test"))
                .hasMessageContaining("H2 can't be fenced");
    }
}

package fencepost.spring;

import fencepost.jdbc.FencedDataSource;
import java.lang.reflect.Modifier;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/**
 * Replaces each data source bean that is to be fenced with a proxy, whose connections come from a
 * {@link FencedDataSource}. Where possible, the proxy is a subclass of the bean's class, so it can still be injected as
 * a HikariDataSource, for example.
 */
final class DataSourceFences implements BeanPostProcessor, Ordered {
    static final String PROPERTY = FencepostProperties.PREFIX + ".fence.data-sources";
    /** The name of the bean that is fenced if PROPERTY is not set. */
    private static final String DEFAULT = "dataSource";
    private static final Types TRANSACTION_AWARE = Types.named("org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy");
    private static final String ROUTER = "org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource";

    private final ConfigurableListableBeanFactory beans;
    /** The bean names that PROPERTY lists, or null if it is not set. */
    private final List<String> configured;

    DataSourceFences(ConfigurableListableBeanFactory beans, Environment environment) {
        this.beans = beans;
        // Read the property directly, because a post-processor is created too early to use the FencepostProperties
        // bean.
        this.configured = Binder.get(environment).bind(PROPERTY, Bindable.listOf(String.class)).orElse(null);
    }

    /**
     * The value matters little. What matters is that this class is Ordered: Spring then registers it before all
     * unordered post-processors, which might need a data source.
     */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    /** Reports whether the application has set the property that lists the data sources to fence. */
    boolean areNamed() {
        return configured != null;
    }

    /**
     * Returns the fenced data sources. It throws if a listed name is not a fenced data source, or if the property is
     * not set and the application has data sources, but none named "dataSource".
     */
    List<FencedDataSource> all() {
        List<String> existing = existing();
        // Nothing is fenced if the application has neither the property nor a data source, or in an unfenced test.
        if (configured == null && existing.isEmpty() || new TestSettings(beans).isUnfenced()) {
            return List.of();
        }
        if (configured == null && !beans.containsBean(DEFAULT)) {
            throw unfencedByDefault(existing);
        }
        return names().stream().map(name -> find(name, existing)).toList();
    }

    /** Returns the names of all data sources, also in parent contexts, except the hidden beans behind scoped proxies. */
    private List<String> existing() {
        return Stream.of(BeanFactoryUtils.beanNamesForTypeIncludingAncestors(beans, DataSource.class))
                .filter(name -> !ScopedProxyUtils.isScopedTarget(name))
                .toList();
    }

    /** Throws if a data source would stay unfenced, although the application has not said so. */
    void checkNoneIsUnfencedByDefault() {
        if (areNamed()) {
            return;
        }
        // Leave out the fenced bean, and mere wrappers of it.
        List<String> unfenced = existing().stream().filter(name -> !isNamed(name) && !leadsToFence(beans.getSingleton(name))).toList();
        if (!unfenced.isEmpty()) {
            throw unfencedByDefault(unfenced);
        }
    }

    /** Returns the error for these unfenced beans. It offers settings of PROPERTY, each on a line of its own. */
    private IllegalStateException unfencedByDefault(List<String> unfenced) {
        List<String> fenced = beans.containsBean(DEFAULT) ? List.of(DEFAULT) : List.of();
        List<String> fenceable = unfenced.stream().filter(this::canBeFenced).toList();
        List<String> others = unfenced.stream().filter(name -> !fenceable.contains(name)).toList();
        String text = "the data sources " + unfenced + " are not fenced, so a job that uses one can commit after it has lost its lease.\n";
        if (!fenceable.isEmpty()) {
            text += "To fence " + fenceable + ", install the guard in each one's database, and add this line to application.properties:\n"
                    + setting(Stream.concat(fenced.stream(), fenceable.stream()).toList());
        }
        if (!others.isEmpty()) {
            text += "The starter can't fence " + others + ". To fence such a bean, build it on a singleton FencedDataSource bean, "
                    + "and list that one.\n";
        }
        text += "If no job writes through " + unfenced + ", add this line to application.properties:\n" + setting(fenced);
        return new IllegalStateException(text);
    }

    private static String setting(List<String> names) {
        return "\n    " + PROPERTY + "=" + String.join(",", names) + "\n\n";
    }

    /**
     * Reports whether listing the bean in PROPERTY would fence it. A job is fenced on only one instance of each bean, and
     * this class wraps neither a parent context's bean nor a TransactionAwareDataSourceProxy.
     */
    private boolean canBeFenced(String name) {
        Class<?> type = beans.getType(name);
        if (type == null || !beans.isSingleton(name)) {
            return false;
        }
        return type == FencedDataSource.class || beans.containsLocalBean(name) && !TRANSACTION_AWARE.include(type);
    }

    /**
     * Reports whether a bean is only a wrapper of a fenced data source. A routing data source never counts: it unwraps
     * to just one of its targets, and the others may be unfenced.
     */
    private boolean leadsToFence(Object bean) {
        try {
            return bean instanceof DataSource other && !routes(other)
                    && other.isWrapperFor(FencedDataSource.class) && all().contains(other.unwrap(FencedDataSource.class));
        } catch (SQLException | RuntimeException e) {
            return false; // a data source that can't unwrap counts as unfenced
        }
    }

    /** Reports whether the data source is, or wraps, Spring's AbstractRoutingDataSource. */
    boolean routes(DataSource dataSource) throws SQLException {
        ClassLoader loader = beans.getBeanClassLoader();
        return ClassUtils.isPresent(ROUTER, loader) && dataSource.isWrapperFor(ClassUtils.resolveClassName(ROUTER, loader));
    }

    private List<String> names() {
        return configured == null ? List.of(DEFAULT) : configured;
    }

    /**
     * Returns the fenced data source behind the named bean, or throws. {@code existing} only serves the error message.
     */
    private FencedDataSource find(String name, List<String> existing) {
        if (!beans.containsBean(name) || !(beans.getBean(name) instanceof DataSource dataSource)) {
            throw new IllegalStateException("there is no data source '" + name + "' to fence: set " + PROPERTY + " to some of " + existing
                    + ", or leave it empty to fence none");
        }
        try {
            if (dataSource.isWrapperFor(FencedDataSource.class)) {
                return dataSource.unwrap(FencedDataSource.class);
            }
        } catch (SQLException e) {
            throw new IllegalStateException("unwrapping the data source '" + name + "' failed", e);
        }
        if (isTransactionAware(dataSource)) {
            throw new IllegalStateException("the data source '" + name + "' is a TransactionAwareDataSourceProxy, so fence its target: "
                    + "name that bean in " + PROPERTY + ", or wrap it in a FencedDataSource yourself");
        }
        throw new IllegalStateException("the data source '" + name + "' was created too early to be fenced, or in a parent context: "
                + "wrap it in a FencedDataSource yourself");
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof DataSource pool) || bean instanceof FencedDataSource || !isNamed(name) || isTransactionAware(pool)) {
            return bean;
        }
        return proxy(pool, new FencedDataSource(pool), beans.getBeanClassLoader());
    }

    private static Object proxy(DataSource pool, FencedDataSource fenced, ClassLoader loader) {
        ProxyFactory proxy = new ProxyFactory(pool);
        proxy.setProxyTargetClass(canBeSubclassed(pool));
        proxy.addAdvice(new Redirect(pool, fenced, loader));
        return proxy.getProxy(loader);
    }

    /**
     * Recognizes a TransactionAwareDataSourceProxy. A transaction manager bypasses that proxy, so a fence around it
     * would miss the commit, and would roll the writes back.
     */
    private static boolean isTransactionAware(DataSource dataSource) {
        return TRANSACTION_AWARE.include(dataSource.getClass());
    }

    /** Reports whether the bean with this name is to be fenced, under that name or an alias. */
    private boolean isNamed(String name) {
        return names().contains(name) || List.of(beans.getAliases(name)).stream().anyMatch(names()::contains);
    }

    /**
     * Reports whether the proxy can be a subclass of the pool's class. A subclass can't intercept a final method, so a
     * connection from such a method would not be fenced.
     */
    private static boolean canBeSubclassed(DataSource pool) {
        Class<?> type = ClassUtils.getUserClass(pool);
        return !Modifier.isFinal(type.getModifiers()) && !type.isSealed() && List.of(type.getMethods()).stream()
                .noneMatch(method -> method.getDeclaringClass() != Object.class && Modifier.isFinal(method.getModifiers()));
    }

    /** Sends the calls for connections through the fence, and all others to the pool. */
    private record Redirect(DataSource pool, FencedDataSource fenced, ClassLoader loader) implements MethodInterceptor {
        @Override
        public Object invoke(MethodInvocation call) throws Throwable {
            String name = call.getMethod().getName();
            Object[] args = call.getArguments();
            if (!List.of("getConnection", "createConnectionBuilder", "unwrap", "isWrapperFor").contains(name)) {
                return call.proceed();
            }
            if (name.equals("unwrap") && args.length == 1 && args[0] == DataSource.class) {
                return unwrapPool(((ProxyMethodInvocation) call).getProxy());
            }
            // Call the same method on the fenced data source. An overload that DataSource doesn't declare goes to the
            // pool.
            var method = ClassUtils.getMethodIfAvailable(DataSource.class, name, call.getMethod().getParameterTypes());
            return method == null ? call.proceed() : AopUtils.invokeJoinpointUsingReflection(fenced, method, args);
        }

        /**
         * Handles {@code unwrap(DataSource.class)}, which Boot calls to copy the URL, for example when Flyway has its
         * own user. The result has the class of the inner pool, but its connections still go through the fence.
         */
        private Object unwrapPool(Object self) throws SQLException {
            DataSource inner = pool.isWrapperFor(DataSource.class) ? pool.unwrap(DataSource.class) : pool;
            return inner == pool ? self : proxy(inner, fenced, loader);
        }
    }
}

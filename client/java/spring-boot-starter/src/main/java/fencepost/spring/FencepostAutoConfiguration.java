package fencepost.spring;

import fencepost.client.Fencepost;
import fencepost.client.Hooks;
import java.util.Optional;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;

/**
 * Creates a {@link Fencepost} client unless the application has one, makes {@link Leased} work, and wraps the data sources.
 * Every bean of type {@link Hooks} is added to that client. If the necessary libraries are present, it also creates metrics,
 * a health indicator and a ShedLock provider.
 */
@AutoConfiguration
@EnableConfigurationProperties(FencepostProperties.class)
@Import({LeasedAdvisor.AutoProxying.class, MetricsConfiguration.class, HealthConfiguration.Boot3.class, HealthConfiguration.Boot4.class,
    ShedLockConfiguration.class})
public final class FencepostAutoConfiguration {
    FencepostAutoConfiguration() {
    }

    @Bean
    @ConditionalOnMissingBean
    Fencepost fencepost(FencepostProperties properties, ObjectProvider<Hooks> hooks, ConfigurableListableBeanFactory beans) {
        Fencepost.Builder builder = Fencepost.builder();
        Optional.ofNullable(properties.authToken()).ifPresent(builder::authToken);
        Optional.ofNullable(properties.authTokenFile()).ifPresent(builder::authTokenFile);
        Optional.ofNullable(properties.tlsCa()).ifPresent(builder::tlsCa);
        Optional.ofNullable(properties.holder()).ifPresent(builder::holder);
        Optional.ofNullable(properties.patience()).ifPresent(builder::patience);
        if ((properties.tlsCert() == null) != (properties.tlsKey() == null)) {
            throw new IllegalStateException("set both fencepost.tls-cert and fencepost.tls-key, or neither");
        }
        if (properties.tlsCert() != null) {
            builder.tlsCertificate(properties.tlsCert(), properties.tlsKey());
        }
        hooks.orderedStream().forEach(builder::hooks);
        // Build the client. In a test with fencepost-junit, it is one that switches to each test's node.
        return new TestSettings(beans).build(builder, properties.endpoints());
    }

    /** Wraps the data source beans, so that a job's transactions call the SQL guard. */
    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static DataSourceFences fencepostDataSourceFences(ConfigurableListableBeanFactory beans, Environment environment) {
        return new DataSourceFences(beans, environment);
    }

    /** Holds the lease, and opens the fences, around each call of a {@link Leased} method. */
    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static LeasedAdvisor fencepostLeasedAdvisor(ConfigurableListableBeanFactory beans) {
        return new LeasedAdvisor(beans, new LeasedInterceptor(beans));
    }

    /** Refuses {@link Leased} methods that Spring would call without their proxy, and so without the lease. */
    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static DirectCallCheck fencepostDirectCallCheck(ConfigurableListableBeanFactory beans) {
        return new DirectCallCheck(beans);
    }

    /** Interrupts the calls that are waiting for a lease when the application shuts down. */
    @Bean
    Waiters fencepostWaiters(ApplicationContext context) {
        return new Waiters(context);
    }

    /** Fails the application's start if a {@link Leased} method can't work, or a fenced database has no usable guard. */
    @Bean
    @DependsOnDatabaseInitialization // a migration may install the guard, so it must run first, even if its bean is lazy
    SetupCheck fencepostSetupCheck(ConfigurableListableBeanFactory beans, DataSourceFences fences, LeasedAdvisor advisor) {
        return new SetupCheck(beans, fences, advisor);
    }
}

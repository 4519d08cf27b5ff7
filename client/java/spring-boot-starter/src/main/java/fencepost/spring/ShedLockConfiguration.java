package fencepost.spring;

import fencepost.client.Fencepost;
import fencepost.jdbc.FencedDataSource;
import fencepost.shedlock.FencepostLockProvider;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.support.AbstractPointcutAdvisor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.core.PriorityOrdered;
import org.springframework.util.function.SingletonSupplier;

/**
 * Makes fencepost the provider of {@code @SchedulerLock}. If the application already has a provider, each job takes
 * that former provider's lock first, and then the lease.
 */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(name = "fencepost.shedlock.FencepostLockProvider")
final class ShedLockConfiguration {
    static final String PROVIDER = "fencepostLockProvider";

    @Bean(PROVIDER)
    @Primary
    @ConditionalOnMissingBean(value = FencepostLockProvider.class, name = PROVIDER)
    ExtensibleLockProvider provider(
            ConfigurableListableBeanFactory beans, Fencepost client, FencepostProperties properties, DataSourceFences fences) {
        Optional<LockProvider> former = formerProvider(beans);
        if (former.orElse(null) instanceof FencepostLockProvider own) {
            // The application has its own FencepostLockProvider. The condition above has missed it, because its bean is
            // declared as a LockProvider. Use it: a second provider on top would always find the lease already held.
            return new OutsideTransactions(own, own, new TestSettings(beans));
        }
        FencepostLockProvider.Builder builder = FencepostLockProvider.builder(client).ttl(properties.ttl());
        fences.all().forEach(builder::fence);
        properties.shedlock().resources().forEach(builder::resources);
        former.ifPresent(builder::formerProvider);
        // The second argument serves unfenced tests without a node: the former provider, or else one that always grants
        // the lock.
        return new OutsideTransactions(builder.build(), former.orElse(lock -> Optional.of(new NoLock())), new TestSettings(beans));
    }

    /**
     * Returns the application's own provider, if it has one. It throws if there are several, or if that one is primary.
     */
    private static Optional<LockProvider> formerProvider(ConfigurableListableBeanFactory beans) {
        List<String> others = Stream.of(beans.getBeanNamesForType(LockProvider.class)).filter(name -> !name.equals(PROVIDER)).toList();
        if (others.size() > 1 || others.stream().anyMatch(name -> isPrimary(beans, name))) {
            throw new IllegalStateException("fencepost can take over only from a single LockProvider that is not @Primary, but there are "
                    + others + ": declare each of those beans as a FencepostLockProvider, with its formerProvider");
        }
        return others.stream().findFirst().map(name -> beans.getBean(name, LockProvider.class));
    }

    private static boolean isPrimary(ConfigurableListableBeanFactory beans, String name) {
        return beans.containsBeanDefinition(name) && beans.getBeanDefinition(name).isPrimary();
    }

    @Bean
    static AdvisorOrder fencepostShedLockAdvisorOrder(ConfigurableListableBeanFactory beans) {
        return new AdvisorOrder(beans);
    }

    /**
     * Moves ShedLock's advice outside Spring's transaction advice. By default both have the same order, so either may
     * be outside, and a job could commit after its lock has been released.
     */
    record AdvisorOrder(ConfigurableListableBeanFactory beans) implements BeanPostProcessor, PriorityOrdered {
        @Override
        public Object postProcessAfterInitialization(Object bean, String name) {
            if (bean instanceof AbstractPointcutAdvisor advisor && bean.getClass().getName().startsWith("net.javacrumbs.shedlock.")) {
                // A lower order is further outside. USUAL_ORDER is the default order of @Leased, and OuterAdvisor
                // lowers the order further if that is needed to stay outside the transaction advice.
                int order = Math.min(advisor.getOrder(), OuterAdvisor.USUAL_ORDER);
                return new OuterAdvisor(beans, advisor.getPointcut(), apartFromCaller((MethodInterceptor) advisor.getAdvice()), order);
            }
            return bean;
        }

        /**
         * Wraps ShedLock's advice in a {@link CallerScope}. That hides those of the caller's connections and entity
         * managers that the job must not use, because they may hold data from before the job's fence opened.
         */
        private MethodInterceptor apartFromCaller(MethodInterceptor locking) {
            Supplier<List<FencedDataSource>> dataSources = SingletonSupplier.of(
                    () -> beans.containsBean(PROVIDER) ? beans.getBean(DataSourceFences.class).all() : List.of());
            return call -> {
                try (CallerScope caller = CallerScope.suspend(call, beans, dataSources.get())) {
                    return caller.run(() -> locking.invoke(call));
                }
            };
        }

        @Override
        public int getOrder() {
            return LOWEST_PRECEDENCE;
        }
    }

    /** The lock of an unfenced test that has neither a node nor another provider. */
    private record NoLock() implements SimpleLock {
        @Override
        public void unlock() {
        }

        @Override
        public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
            return Optional.of(this);
        }
    }

    /**
     * Wraps the provider, and refuses a lock inside a Spring transaction, even one that has not used its connection
     * yet.
     *
     * @param withoutNode the provider for an unfenced test in which no node is running
     */
    private record OutsideTransactions(LockProvider provider, LockProvider withoutNode, TestSettings test)
            implements ExtensibleLockProvider {
        @Override
        public Optional<SimpleLock> lock(LockConfiguration configuration) {
            if (test.skipsLeases()) {
                return withoutNode.lock(configuration);
            }
            if (!test.isUnfenced()) {
                // An active transaction would commit only after the lock has been released, so this throws if there is
                // one.
                LeasedInterceptor.requireNoTransaction(configuration.getName());
            }
            return provider.lock(configuration);
        }
    }
}

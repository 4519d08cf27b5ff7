package fencepost.spring;

import fencepost.client.Fencepost;
import fencepost.jdbc.FencedDataSource;
import fencepost.jdbc.GuardSetupException;
import java.lang.reflect.Method;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.task.TaskDecorator;
import org.springframework.core.task.support.CompositeTaskDecorator;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.config.ScheduledTaskHolder;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Fails the application's start if a {@link Leased} method can't work, a second data source would stay unfenced
 * unnoticed, or a fenced database has no usable guard. It also warns of likely mistakes. It runs before any job is
 * scheduled, and does not need the cluster.
 */
final class SetupCheck implements SmartInitializingSingleton {
    private static final Log LOG = LogFactory.getLog(Leased.class);

    private final ConfigurableListableBeanFactory beans;
    private final DataSourceFences fences;
    private final LeasedAdvisor advisor;
    private final TestSettings test;

    SetupCheck(ConfigurableListableBeanFactory beans, DataSourceFences fences, LeasedAdvisor advisor) {
        this.beans = beans;
        this.fences = fences;
        this.advisor = advisor;
        this.test = new TestSettings(beans);
    }

    @Override
    public void afterSingletonsInstantiated() {
        // The databases need the guard if the application lists data sources to fence, uses fencepost for ShedLock, or
        // (below) has a @Leased method.
        boolean needsGuard = fences.areNamed() || beans.containsBean(ShedLockConfiguration.PROVIDER);
        // This finds methods with oncePer that note their runs in the same key, so that only one of them would run.
        OnceRecords records = new OnceRecords();
        // true, false: include beans that are not singletons, but create no beans for the search.
        for (String name : beans.getBeanNamesForType(Object.class, true, false)) {
            for (Method method : leasedMethods(classOf(name))) {
                if (!isTestDouble(name)) {
                    records.add(name, method, check(name, method));
                    needsGuard = true;
                }
            }
        }
        records.warnings().forEach(LOG::warn);
        if (test.isUnfenced()) {
            LOG.warn("the fence is off, because this test has @Unfenced. Jobs take leases only while a FencepostExtension runs a node");
        } else if (needsGuard) {
            fences.checkNoneIsUnfencedByDefault();
            fences.all().forEach(this::checkGuard);
        }
        checkTaskDecorators();
        closeClientsAfterExecutors();
    }

    /**
     * Warns if Spring Boot 3 would ignore a {@link LeaseTaskDecorator}. Of several TaskDecorator beans, Boot 3 uses
     * only a primary one, whereas Boot 4 combines them all.
     */
    private void checkTaskDecorators() {
        String[] names = beans.getBeanNamesForType(TaskDecorator.class);
        if (names.length < 2 || !SpringBootVersion.getVersion().startsWith("3.")) {
            return;
        }
        ObjectProvider<TaskDecorator> decorators = beans.getBeanProvider(TaskDecorator.class);
        // Warn if some decorator may fence tasks, but the one that Boot 3 chooses doesn't, or it chooses none.
        if (decorators.stream().anyMatch(SetupCheck::mayFence) && !mayFence(decorators.getIfUnique())) {
            LOG.warn("Spring Boot 3 doesn't combine the TaskDecorator beans " + List.of(names) + ", so the tasks of its executor are not "
                    + "fenced. Replace them with one bean: new CompositeTaskDecorator(List.of(yours, new LeaseTaskDecorator()))");
        }
    }

    /**
     * Reports whether the decorator passes a job's fence on to its tasks, or is a composite that may contain one that
     * does.
     */
    private static boolean mayFence(TaskDecorator decorator) {
        return decorator instanceof LeaseTaskDecorator || decorator instanceof CompositeTaskDecorator;
    }

    /**
     * Reports whether a test has replaced the bean with its own object, such as a mock. Spring gives that object no
     * proxy.
     */
    private boolean isTestDouble(String name) {
        Object instance = beans.getSingleton(name);
        return instance != null && !isAdvised(instance) && (test.isUnfenced() || test.isMock(instance));
    }

    /**
     * Returns the bean's own class behind any proxies. It returns Object if the class is unknown.
     */
    private Class<?> classOf(String name) {
        Object instance = beans.isFactoryBean(name) ? null : beans.getSingleton(name);
        Class<?> type = instance == null ? AutoProxyUtils.determineTargetClass(beans, name) : AopProxyUtils.ultimateTargetClass(instance);
        return type == null ? Object.class : ClassUtils.getUserClass(type);
    }

    static List<Method> leasedMethods(Class<?> type) {
        if (type.getName().startsWith("org.springframework.") || !AnnotationUtils.isCandidateClass(type, Leased.class)) {
            return List.of();
        }
        Method[] methods;
        try {
            methods = ReflectionUtils.getUniqueDeclaredMethods(type, ReflectionUtils.USER_DECLARED_METHODS);
        } catch (IllegalStateException e) {
            return List.of(); // a library's class that refers to a missing one; Spring can't proxy it either
        }
        return Stream.of(methods).filter(method -> AnnotatedElementUtils.hasAnnotation(method, Leased.class)).toList();
    }

    /** Returns the method's settings. It throws if they can't work, or if the bean has no proxy that applies them. */
    private LeasedMethod check(String name, Method method) {
        LeasedMethod leased = advisor.describe(method, classOf(name));
        Object instance = beans.isFactoryBean(name) ? null : beans.getSingleton(name);
        if (instance != null && !isAdvised(instance)) {
            throw LeasedMethod.misconfigured(
                    method, "the bean '" + name + "' has no proxy, perhaps because a BeanPostProcessor needs it", null);
        }
        return leased;
    }

    /** Reports whether the bean is a proxy with the {@link LeasedAdvisor}, possibly inside other proxies. */
    private boolean isAdvised(Object bean) {
        for (Object layer = bean; layer instanceof Advised proxy; layer = AopProxyUtils.getSingletonTarget(layer)) {
            if (proxy.indexOf(advisor) >= 0) {
                return true;
            }
        }
        return false;
    }

    private void checkGuard(FencedDataSource dataSource) {
        try {
            checkDefaultTarget(dataSource);
        } catch (GuardSetupException e) {
            if (test.isTest()) {
                LOG.error("the database can't be fenced. If this test needs no fence, annotate it with @fencepost.junit.Unfenced");
            }
            throw e;
        } catch (SQLException e) {
            throw new IllegalStateException("calling the guard in the database failed: " + e.getMessage(), e);
        }
    }

    /**
     * Checks the guard in the database to which the data source leads now. A routing data source may lead to none
     * outside a job, which is not an error.
     */
    private void checkDefaultTarget(FencedDataSource dataSource) throws SQLException {
        try {
            dataSource.checkGuard();
        } catch (GuardSetupException e) {
            throw e;
        } catch (RuntimeException e) {
            if (!fences.routes(dataSource)) {
                throw e;
            }
            LOG.info("the routing data source has no target now, so each target's guard is checked when a job uses it: " + e);
        }
    }

    /**
     * Makes Spring close the fencepost clients only after the executors. An executor may wait for its jobs when it is
     * destroyed, and until then the jobs need a client to renew and release their leases.
     */
    private void closeClientsAfterExecutors() {
        for (String client : beans.getBeanNamesForType(Fencepost.class)) {
            for (Class<?> type : List.of(Executor.class, TaskScheduler.class, ScheduledTaskHolder.class)) {
                // false, false: look only at singletons, and create no beans for the search.
                for (String executor : beans.getBeanNamesForType(type, false, false)) {
                    // Spring destroys a dependent bean, here the executor, before the bean that it depends on.
                    beans.registerDependentBean(client, executor);
                }
            }
        }
    }
}

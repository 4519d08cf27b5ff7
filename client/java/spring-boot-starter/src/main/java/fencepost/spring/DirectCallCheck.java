package fencepost.spring;

import java.lang.reflect.Method;
import java.util.List;
import java.util.Map;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Controller;
import org.springframework.util.ClassUtils;
import org.springframework.util.ConcurrentReferenceHashMap;

/**
 * Refuses a {@link Leased} method that Spring itself would call without the proxy, and so without the lease. This
 * post-processor is not Ordered, so it runs after those that create proxies, but still before {@code @PostConstruct}
 * methods.
 */
final class DirectCallCheck implements BeanPostProcessor {
    private static final List<String> LIFECYCLE = List.of("jakarta.annotation.PostConstruct", "jakarta.annotation.PreDestroy");
    private static final String MESSAGE_MAPPING = "org.springframework.messaging.handler.annotation.MessageMapping";

    private final ConfigurableListableBeanFactory beans;
    private final Map<Class<?>, List<Method>> leasedMethods = new ConcurrentReferenceHashMap<>();

    DirectCallCheck(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        for (Method method : leasedMethodsOf(bean)) {
            if (isLifecycleMethod(method, bean) || isNamedAsLifecycleMethod(method, name)) {
                throw LeasedMethod.misconfigured(method, "Spring calls a bean's init and destroy methods without its proxy: "
                        + "use an ApplicationRunner or an @EventListener", null);
            }
        }
        return bean;
    }

    /**
     * Refuses a scheduled method or message listener whose bean has no proxy at this point. That happens in a circular
     * reference: the other beans get an early proxy, but the scheduler and the listener containers get the bare bean.
     */
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (AopUtils.isAopProxy(bean)) {
            return bean;
        }
        for (Method method : leasedMethodsOf(bean)) {
            if (!AnnotatedElementUtils.findMergedRepeatableAnnotations(method, Scheduled.class).isEmpty()) {
                throw inCycle(method, name, "the scheduler");
            }
            if (isMessageListener(method, bean)) {
                throw inCycle(method, name, "its listener container");
            }
        }
        return bean;
    }

    private static IllegalStateException inCycle(Method method, String name, String caller) {
        return LeasedMethod.misconfigured(method, "the bean '" + name + "' is part of a circular reference, so " + caller
                + " would call it without its proxy: break the cycle, for example with @Lazy", null);
    }

    /**
     * Reports whether a listener container calls the method. That is so if one of the method's annotations (the
     * <i>carrier</i>) is itself annotated with MessageMapping, as the listener annotations for Kafka, RabbitMQ and JMS
     * are.
     *
     * <p>In a controller, only Spring's own carriers count. MessageMapping itself, or a carrier that the application
     * has defined, marks an ordinary handler method there. Spring looks the controller up by its name for those, and so
     * gets the proxy.
     */
    private static boolean isMessageListener(Method method, Object bean) {
        boolean isController = AnnotatedElementUtils.hasAnnotation(bean.getClass(), Controller.class);
        return MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY).stream(MESSAGE_MAPPING)
                .filter(MergedAnnotation::isMetaPresent)
                .map(mapping -> mapping.getMetaSource().getType().getName())
                .anyMatch(carrier -> !isController || carrier.startsWith("org.springframework."));
    }

    private List<Method> leasedMethodsOf(Object bean) {
        return leasedMethods.computeIfAbsent(ClassUtils.getUserClass(bean), SetupCheck::leasedMethods);
    }

    private static boolean isLifecycleMethod(Method method, Object bean) {
        // The two interface methods below have no parameters. An overload with parameters gets "", and so matches
        // neither.
        String signature = method.getParameterCount() == 0 ? method.getName() : "";
        return LIFECYCLE.stream().anyMatch(MergedAnnotations.from(method)::isPresent)
                || bean instanceof InitializingBean && signature.equals("afterPropertiesSet")
                || bean instanceof DisposableBean && signature.equals("destroy");
    }

    /**
     * Reports whether the bean's definition names the method as its init or destroy method, as
     * {@code @Bean(initMethod)} does.
     */
    private boolean isNamedAsLifecycleMethod(Method method, String name) {
        if (method.getParameterCount() > 0 || !beans.containsBeanDefinition(name)) {
            return false;
        }
        BeanDefinition definition = beans.getBeanDefinition(name);
        return method.getName().equals(definition.getInitMethodName()) || method.getName().equals(definition.getDestroyMethodName());
    }
}

package fencepost.spring;

import java.lang.reflect.Method;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.type.AnnotationMetadata;

/**
 * Applies {@link LeasedInterceptor}, which holds the lease during a call, to methods with {@link Leased}. The base
 * class orders it outside Spring's transaction advice, so that the lease is held until the commit. Spring runs the
 * advice of {@code @Async} before all ordered advisors, so the lease is acquired on the asynchronous thread.
 */
final class LeasedAdvisor extends OuterAdvisor {
    private final LeasedInterceptor interceptor;

    LeasedAdvisor(ConfigurableListableBeanFactory beans, LeasedInterceptor interceptor) {
        // Match methods of any class (null), also if they inherit the annotation (true). USUAL_ORDER comes after Spring
        // Security's advisors, so that a refused caller acquires no lease.
        super(beans, new AnnotationMatchingPointcut(null, Leased.class, true), interceptor, USUAL_ORDER);
        this.interceptor = interceptor;
    }

    /** Returns the parsed settings of the method's {@link Leased}, or throws if they can't work. */
    LeasedMethod describe(Method method, Class<?> beanClass) {
        return interceptor.describe(method, beanClass);
    }

    /** Makes Spring apply the advisor, also where Boot's support for AOP is turned off. */
    static final class AutoProxying implements ImportBeanDefinitionRegistrar {
        @Override
        public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
            AopConfigUtils.registerAutoProxyCreatorIfNecessary(registry);
        }
    }
}

package fencepost.spring;

import org.aopalliance.aop.Advice;
import org.springframework.aop.Pointcut;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.transaction.interceptor.BeanFactoryTransactionAttributeSourceAdvisor;

/**
 * An advisor whose advice runs outside Spring's transaction advice, so that a lease is held until the commit. If the
 * application gives the transaction advisor a higher precedence, this advisor's order follows it.
 */
class OuterAdvisor implements PointcutAdvisor, Ordered {
    /**
     * The default order. It puts the advice after that of Spring Security, so that a refused caller acquires no lease.
     */
    static final int USUAL_ORDER = 1000;

    private final ConfigurableListableBeanFactory beans;
    private final Pointcut pointcut;
    private final Advice advice;
    private final int preferredOrder;

    OuterAdvisor(ConfigurableListableBeanFactory beans, Pointcut pointcut, Advice advice, int preferredOrder) {
        this.beans = beans;
        this.pointcut = pointcut;
        this.advice = advice;
        this.preferredOrder = preferredOrder;
    }

    /**
     * Returns the preferred order, or a lower one if that is needed to stay outside the transaction advisor. It looks
     * that advisor up each time, because this one may be created first.
     */
    @Override
    public int getOrder() {
        int order = preferredOrder;
        // false, false: look only at singletons, and create no beans for the search.
        for (String name : beans.getBeanNamesForType(BeanFactoryTransactionAttributeSourceAdvisor.class, false, false)) {
            if (!beans.isCurrentlyInCreation(name)) {
                int transactions = beans.getBean(name, Ordered.class).getOrder();
                // A lower order is further outside, so stay at least one below the transaction advisor's. The max
                // prevents an overflow if that advisor has the lowest possible value.
                order = Math.min(order, Math.max(transactions, HIGHEST_PRECEDENCE + 1) - 1);
            }
        }
        return order;
    }

    @Override
    public Pointcut getPointcut() {
        return pointcut;
    }

    @Override
    public Advice getAdvice() {
        return advice;
    }
}

package fencepost.spring;

import fencepost.jdbc.FencedDataSource;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Hides from a job the connections and entity managers that Spring has bound to its caller's thread, until this is closed.
 * They cache what was read before the fence, and they would keep the job's connection after it.
 */
final class CallerScope implements AutoCloseable {
    private static final Types ENTITY_MANAGERS = Types.named("org.springframework.orm.jpa.EntityManagerHolder");
    private static final Types CONNECTIONS = Types.named("org.springframework.jdbc.datasource.ConnectionHolder");

    private final Deque<Runnable> undo = new ArrayDeque<>();
    private boolean wasEmptyTransaction;

    private CallerScope() {
    }

    /** For a job that shares its caller's lease. It may join a running transaction, but not one that has completed. */
    static CallerScope share(MethodInvocation call, BeanFactory beans, List<FencedDataSource> dataSources) {
        boolean actual = TransactionSynchronizationManager.isActualTransactionActive();
        if (actual && !TransactionSynchronizationManager.isSynchronizationActive()) {
            return suspend(call, beans, dataSources);
        }
        boolean leavesTransaction = actual && suspendsItself(call, beans);
        CallerScope scope = keep();
        if (leavesTransaction) {
            scope.allowNewFences(dataSources);
        }
        return scope;
    }

    /** Hides only the entity managers outside transactions, as of open-in-view. */
    private static CallerScope keep() {
        CallerScope scope = new CallerScope();
        scope.hide(CallerScope::isEntityManagerOutsideTransaction);
        return scope;
    }

    /** Suspends the caller's scope, unless that is a running transaction which the method would join. */
    static CallerScope suspend(MethodInvocation call, BeanFactory beans, List<FencedDataSource> dataSources) {
        boolean actual = TransactionSynchronizationManager.isActualTransactionActive();
        // Spring ends the synchronization before it calls the listeners of a completed transaction.
        boolean synchronizing = TransactionSynchronizationManager.isSynchronizationActive();
        if (!actual && !synchronizing || actual && synchronizing && !suspendsItself(call, beans)) {
            return keep();
        }
        CallerScope scope = new CallerScope();
        scope.wasEmptyTransaction = !actual;
        try {
            if (synchronizing) {
                scope.suspendSynchronizations();
            }
            scope.hide(actual ? CallerScope::isOfDatabase : CallerScope::isEntityManagerOutsideTransaction);
            scope.clearCharacteristics();
            scope.allowNewFences(dataSources);
        } catch (RuntimeException e) {
            scope.close();
            throw e;
        }
        return scope;
    }

    private static boolean suspendsItself(MethodInvocation call, BeanFactory beans) {
        Class<?> beanClass = AopUtils.getTargetClass(call.getThis());
        return beans.getBeanProvider(TransactionAttributeSource.class).stream()
                .map(source -> source.getTransactionAttribute(call.getMethod(), beanClass))
                .filter(Objects::nonNull)
                .map(TransactionDefinition::getPropagationBehavior)
                .anyMatch(propagation -> propagation == TransactionDefinition.PROPAGATION_REQUIRES_NEW
                        || propagation == TransactionDefinition.PROPAGATION_NOT_SUPPORTED);
    }

    /** Runs the job. If the caller kept one connection for all statements, as with SUPPORTS, the job does so with its own. */
    Object run(Job job) throws Throwable {
        return wasEmptyTransaction ? EmptyTransaction.around(job) : job.run();
    }

    @Override
    public void close() {
        undo.forEach(Runnable::run);
    }

    private void allowNewFences(List<FencedDataSource> dataSources) {
        dataSources.forEach(dataSource -> undo.push(dataSource.suspendTransactions()));
    }

    private void suspendSynchronizations() {
        List<TransactionSynchronization> synchronizations = TransactionSynchronizationManager.getSynchronizations();
        synchronizations.forEach(TransactionSynchronization::suspend);
        TransactionSynchronizationManager.clearSynchronization();
        undo.push(() -> {
            TransactionSynchronizationManager.initSynchronization();
            synchronizations.forEach(TransactionSynchronization::resume);
            synchronizations.forEach(TransactionSynchronizationManager::registerSynchronization);
        });
    }

    private void hide(Predicate<Object> wanted) {
        Map<Object, Object> hidden = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
        hidden.values().removeIf(wanted.negate());
        hidden.keySet().forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
        undo.push(() -> hidden.forEach(TransactionSynchronizationManager::bindResource));
    }

    private void clearCharacteristics() {
        String name = TransactionSynchronizationManager.getCurrentTransactionName();
        boolean readOnly = TransactionSynchronizationManager.isCurrentTransactionReadOnly();
        Integer isolation = TransactionSynchronizationManager.getCurrentTransactionIsolationLevel();
        boolean actual = TransactionSynchronizationManager.isActualTransactionActive();
        TransactionSynchronizationManager.clear();
        undo.push(() -> {
            TransactionSynchronizationManager.setCurrentTransactionName(name);
            TransactionSynchronizationManager.setCurrentTransactionReadOnly(readOnly);
            TransactionSynchronizationManager.setCurrentTransactionIsolationLevel(isolation);
            TransactionSynchronizationManager.setActualTransactionActive(actual);
        });
    }

    private static boolean isOfDatabase(Object resource) {
        return ENTITY_MANAGERS.include(resource.getClass()) || CONNECTIONS.include(resource.getClass());
    }

    private static boolean isEntityManagerOutsideTransaction(Object resource) {
        return ENTITY_MANAGERS.include(resource.getClass()) && !((ResourceHolderSupport) resource).isSynchronizedWithTransaction();
    }

    /** The rest of an intercepted call. */
    interface Job {
        Object run() throws Throwable;
    }
}

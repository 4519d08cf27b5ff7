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
 * Separates a job from the transaction state of its caller. Spring binds connections and entity managers to the
 * caller's thread. They cache data that was read before the job's fence opened, and would keep the job's connection
 * after the fence has closed. So this unbinds those that the job must not use, and {@link #close} binds them again.
 *
 * <p>Spring has two flags for a thread's transaction. <i>Actual</i> means that it is a real database transaction.
 * <i>Synchronization</i> is active while callbacks can be registered with it. Together they give four states:
 * <ul>
 * <li>Both: a transaction is <i>running</i>.
 * <li>Only actual: the transaction has <i>completed</i>, and Spring is calling its listeners.
 * <li>Only synchronization: the transaction is <i>empty</i>. It reuses connections, but begins nothing in the database.
 * <li>Neither: there is no transaction.
 * </ul>
 */
final class CallerScope implements AutoCloseable {
    private static final Types ENTITY_MANAGERS = Types.named("org.springframework.orm.jpa.EntityManagerHolder");
    private static final Types CONNECTIONS = Types.named("org.springframework.jdbc.datasource.ConnectionHolder");

    /** The actions that restore the caller's state, latest change first. */
    private final Deque<Runnable> undo = new ArrayDeque<>();
    private boolean wasEmptyTransaction;

    private CallerScope() {
    }

    /**
     * Returns the scope for a job that shares its caller's lease. The job may join the caller's transaction while that
     * is running, but not after it has completed.
     */
    static CallerScope share(MethodInvocation call, BeanFactory beans, List<FencedDataSource> dataSources) {
        boolean actual = TransactionSynchronizationManager.isActualTransactionActive();
        // The caller's transaction has completed.
        if (actual && !TransactionSynchronizationManager.isSynchronizationActive()) {
            return suspend(call, beans, dataSources);
        }
        // True if Spring itself will suspend the caller's running transaction for this method, as with REQUIRES_NEW.
        boolean leavesTransaction = actual && suspendsItself(call, beans);
        CallerScope scope = keep();
        if (leavesTransaction) {
            scope.allowNewFences(dataSources);
        }
        return scope;
    }

    /**
     * Returns a scope that keeps the caller's transaction. It hides only the entity managers that belong to no
     * transaction, such as that of Spring's open-in-view.
     */
    private static CallerScope keep() {
        CallerScope scope = new CallerScope();
        scope.hide(CallerScope::isEntityManagerOutsideTransaction);
        return scope;
    }

    /**
     * Returns the scope for a job that acquires its own lease. It suspends the caller's transaction if that is empty,
     * has completed, or would be suspended by the method's own propagation setting anyway. A running transaction that
     * the method would join stays active, so that the later check in {@link LeasedInterceptor#requireNoTransaction}
     * sees it and throws.
     */
    static CallerScope suspend(MethodInvocation call, BeanFactory beans, List<FencedDataSource> dataSources) {
        boolean actual = TransactionSynchronizationManager.isActualTransactionActive();
        boolean synchronizing = TransactionSynchronizationManager.isSynchronizationActive();
        // There is nothing to suspend if the caller has no transaction, or a running one that the method would join.
        if (!actual && !synchronizing || actual && synchronizing && !suspendsItself(call, beans)) {
            return keep();
        }
        CallerScope scope = new CallerScope();
        scope.wasEmptyTransaction = !actual;
        try {
            if (synchronizing) {
                scope.suspendSynchronizations();
            }
            // Hide all of a real transaction's connections and entity managers. Of an empty one, hide the same as
            // keep() does.
            scope.hide(actual ? CallerScope::isOfDatabase : CallerScope::isEntityManagerOutsideTransaction);
            scope.clearCharacteristics();
            scope.allowNewFences(dataSources);
        } catch (RuntimeException e) {
            scope.close();
            throw e;
        }
        return scope;
    }

    /** Reports whether the called method's own propagation setting suspends the caller's transaction. */
    private static boolean suspendsItself(MethodInvocation call, BeanFactory beans) {
        Class<?> beanClass = AopUtils.getTargetClass(call.getThis());
        return beans.getBeanProvider(TransactionAttributeSource.class).stream()
                .map(source -> source.getTransactionAttribute(call.getMethod(), beanClass))
                .filter(Objects::nonNull)
                .map(TransactionDefinition::getPropagationBehavior)
                .anyMatch(propagation -> propagation == TransactionDefinition.PROPAGATION_REQUIRES_NEW
                        || propagation == TransactionDefinition.PROPAGATION_NOT_SUPPORTED);
    }

    /**
     * Runs the job. If the caller was in an {@link EmptyTransaction}, as with SUPPORTS, it used one connection for all
     * its statements. The job then gets an empty transaction of its own, so that it does the same.
     */
    Object run(Job job) throws Throwable {
        return wasEmptyTransaction ? EmptyTransaction.around(job) : job.run();
    }

    @Override
    public void close() {
        undo.forEach(Runnable::run);
    }

    /** Lets the job open fences although the caller's suspended transactions are still open on these data sources. */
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

    /** Unbinds the thread's transaction resources that match the predicate, until {@link #close}. */
    private void hide(Predicate<Object> wanted) {
        Map<Object, Object> hidden = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
        hidden.values().removeIf(wanted.negate());
        hidden.keySet().forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
        undo.push(() -> hidden.forEach(TransactionSynchronizationManager::bindResource));
    }

    /** Clears what Spring knows of the thread's transaction, such as its name and isolation level, until {@link #close}. */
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

    /** The rest of an intercepted call: the remaining advice, and the method itself. */
    interface Job {
        Object run() throws Throwable;
    }
}

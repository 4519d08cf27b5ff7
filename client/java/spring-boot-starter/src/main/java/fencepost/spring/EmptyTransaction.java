package fencepost.spring;

import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.DefaultTransactionStatus;

/**
 * Runs a job in what Spring calls an empty transaction: a scope in which connections are reused and transaction
 * callbacks can be registered, but no database transaction is open.
 */
final class EmptyTransaction extends AbstractPlatformTransactionManager {
    private static final long serialVersionUID = 1L;

    private EmptyTransaction() {
    }

    static Object around(CallerScope.Job job) throws Throwable {
        EmptyTransaction manager = new EmptyTransaction();
        TransactionStatus status = manager.getTransaction(new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_SUPPORTS));
        Object result;
        try {
            result = job.run();
        } catch (Throwable e) {
            manager.rollback(status);
            throw e;
        }
        manager.commit(status);
        return result;
    }

    @Override
    protected Object doGetTransaction() {
        return this;
    }

    // With SUPPORTS, Spring calls none of the following.

    @Override
    protected void doBegin(Object transaction, TransactionDefinition definition) {
    }

    @Override
    protected void doCommit(DefaultTransactionStatus status) {
    }

    @Override
    protected void doRollback(DefaultTransactionStatus status) {
    }
}

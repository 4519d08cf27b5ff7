package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.util.List;

/**
 * Shuts out the lease's former holders on a connection's target (its database and search path) when the job first uses
 * that target. It does so by calling the guard, which raises the watermarks. The call needs a transaction and commit of
 * its own, because the job's transaction may be read-only, or may roll back after the job has read in it.
 *
 * @param loan the job's connection, as borrowed from the pool. Its {@code handle()} is the JDBC connection.
 * @param server asks the database about that connection's transaction
 */
record Takeover(Pool.Loan loan, ServerState server, List<Fence> fences) {
    /**
     * Reports whether former holders must still be shut out on the target. A replica refuses writes, so it needs no
     * takeover.
     */
    boolean isNeeded(Target target) {
        return !target.replica() && !isDone(target);
    }

    /** Reports whether all the fences have shut out former holders on the target. */
    boolean isDone(Target target) {
        return fences.stream().allMatch(fence -> fence.hasEntered(target));
    }

    /**
     * Shuts out former holders before the job's transaction begins, if that is needed, and returns the connection's
     * target. In PostgreSQL, no transaction may be running. In MariaDB and MySQL, a running transaction makes this use
     * a second connection.
     */
    Target beforeTransaction() throws SQLException {
        Connection driver = loan.handle();
        boolean postgres = server.dialect() == Dialect.POSTGRES;
        Target target = postgres ? Target.ofPostgres(driver) : Target.ofMySql(driver, loan.address());
        // The query for the target has begun a transaction.
        if (postgres && !driver.getAutoCommit()) {
            driver.rollback();
        }
        if (!isNeeded(target)) {
            return target;
        }
        if (postgres) {
            enter(driver, target);
        } else if (server.isRunning()) {
            enterOnSecondConnection(target);
        } else {
            enterWritable(target);
        }
        return target;
    }

    /**
     * Shuts out former holders although PostgreSQL's transaction has begun. The transaction's settings may select the
     * tenant, so they must be preserved. There are three cases:
     * <ul>
     * <li>The transaction is writable, and above READ COMMITTED. Its snapshot would not see a separate call of the
     * guard, so this leaves the call to the transaction itself.
     * <li>It has only changed settings. This rolls back, commits a call of the guard, and replays the settings.
     * <li>It has done more. This calls the guard on a second connection. If the transaction is above READ COMMITTED,
     * its snapshot is too old once that call has succeeded, so this throws a serialization failure.
     * </ul>
     *
     * @return whether the job's transaction must call the guard itself: in the first case, or if the separate call
     * could not enter the target
     */
    boolean duringTransaction(Preamble preamble) throws SQLException {
        Target target = Target.ofPostgres(loan.handle());
        if (!isNeeded(target) || hasSameWatermarks(target)) {
            return false;
        }
        // Above READ COMMITTED, the transaction keeps seeing the data as of its first query: its snapshot.
        boolean hasSnapshot = server.isAboveReadCommitted();
        // The first case.
        if (hasSnapshot && !server.isReadOnly()) {
            return true;
        }
        // The second case. The preamble is the record of the transaction's settings. It is repeatable if the
        // transaction has done nothing else.
        if (preamble.isRepeatable()) {
            String searchPath = server.value("SHOW search_path");
            loan.handle().rollback();
            enter(loan.handle(), target);
            preamble.repeat(searchPath);
            return !isDone(target);
        }
        // The third case.
        enterOnSecondConnection(target);
        // SQLSTATE 40001 is a serialization failure, which applications retry.
        if (hasSnapshot && isDone(target)) {
            throw new SQLTransactionRollbackException("the transaction has a snapshot from before the fence shut out former holders here: "
                    + "retry it, or select the schema before it begins", "40001");
        }
        return !isDone(target);
    }

    /** Reports whether the fences have already entered this database, and the search path doesn't affect their resources. */
    private boolean hasSameWatermarks(Target target) throws SQLException {
        return fences.stream().allMatch(fence -> fence.hasEnteredDatabase(target))
                && !server.dependsOnSchema(fences.stream().flatMap(fence -> fence.resources().stream()).toList());
    }

    private void enterOnSecondConnection(Target target) throws SQLException {
        try (Pool.Loan second = fences.get(0).dataSource().borrow()) {
            enter(second.handle(), target);
        }
    }

    /** Enters the target with read-only mode turned off, because MySQL's driver sends no CALL on a read-only connection. */
    private void enterWritable(Target target) throws SQLException {
        Connection driver = loan.handle();
        boolean readOnly = driver.isReadOnly();
        if (readOnly) {
            driver.setReadOnly(false);
        }
        try {
            // This also undoes server.isRunning(), whose probe has made the next transaction read-only.
            Guard.execute(driver, "SET TRANSACTION READ WRITE");
            enter(driver, target);
        } finally {
            if (readOnly && !driver.isClosed()) {
                driver.setReadOnly(true);
            }
        }
    }

    private void enter(Connection connection, Target target) throws SQLException {
        for (Fence fence : fences) {
            fence.enter(connection, target);
        }
    }
}

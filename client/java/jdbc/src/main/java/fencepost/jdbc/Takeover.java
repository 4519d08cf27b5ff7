package fencepost.jdbc;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransactionRollbackException;
import java.util.List;

/**
 * Shuts out former holders on a connection's target, when the job first gets there. That needs a commit of its own:
 * the job's transaction may be read-only, or roll back after the job has read in it.
 */
record Takeover(Pool.Loan loan, ServerState server, List<Fence> fences) {
    boolean isNeeded(Target target) {
        return !target.replica() && !isDone(target);
    }

    boolean isDone(Target target) {
        return fences.stream().allMatch(fence -> fence.hasEntered(target));
    }

    /** Takes over before the job's transaction begins. In PostgreSQL, no transaction may be running. */
    Target beforeTransaction() throws SQLException {
        Connection driver = loan.handle();
        boolean postgres = server.dialect() == Dialect.POSTGRES;
        Target target = postgres ? Target.ofPostgres(driver) : Target.ofMySql(driver, loan.address());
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
     * Takes over although PostgreSQL's transaction has begun. Its settings may be what selects the tenant, so they must stay.
     * If it has done more than those, this needs a second connection.
     *
     * @return whether the transaction must call the guard itself, because another's call has failed, or its snapshot would miss it
     */
    boolean duringTransaction(Preamble preamble) throws SQLException {
        Target target = Target.ofPostgres(loan.handle());
        if (!isNeeded(target) || hasSameWatermarks(target)) {
            return false;
        }
        boolean hasSnapshot = server.isAboveReadCommitted();
        if (hasSnapshot && !server.isReadOnly()) {
            return true;
        }
        if (preamble.isRepeatable()) {
            String searchPath = server.value("SHOW search_path");
            loan.handle().rollback();
            enter(loan.handle(), target);
            preamble.repeat(searchPath);
            return !isDone(target);
        }
        enterOnSecondConnection(target);
        if (hasSnapshot && isDone(target)) {
            throw new SQLTransactionRollbackException("the transaction has a snapshot from before the fence shut out former holders here: "
                    + "retry it, or select the schema before it begins", "40001");
        }
        return !isDone(target);
    }

    private boolean hasSameWatermarks(Target target) throws SQLException {
        return fences.stream().allMatch(fence -> fence.hasEnteredDatabase(target))
                && !server.dependsOnSchema(fences.stream().flatMap(fence -> fence.resources().stream()).toList());
    }

    private void enterOnSecondConnection(Target target) throws SQLException {
        try (Pool.Loan second = fences.get(0).dataSource().borrow()) {
            enter(second.handle(), target);
        }
    }

    /** MySQL's driver sends no call on a read-only connection. */
    private void enterWritable(Target target) throws SQLException {
        Connection driver = loan.handle();
        boolean readOnly = driver.isReadOnly();
        if (readOnly) {
            driver.setReadOnly(false);
        }
        try {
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

package runner;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import org.hibernate.Session;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.SavepointManager;
import org.springframework.transaction.TransactionDefinition;

/** Gives Spring's JpaTransactionManager the savepoints for NESTED, which its own dialect for Hibernate lacks. */
final class SavepointDialect extends HibernateJpaDialect {
    private static final long serialVersionUID = 1L;

    @Override
    public Object beginTransaction(EntityManager entities, TransactionDefinition definition) throws SQLException {
        return new Savepoints(entities.unwrap(Session.class), super.beginTransaction(entities, definition));
    }

    @Override
    public void cleanupTransaction(Object data) {
        super.cleanupTransaction(data instanceof Savepoints savepoints ? savepoints.hibernateData() : data);
    }

    private record Savepoints(Session session, Object hibernateData) implements SavepointManager {
        @Override
        public Object createSavepoint() {
            return session.doReturningWork(Connection::setSavepoint);
        }

        @Override
        public void rollbackToSavepoint(Object savepoint) {
            session.doWork(connection -> connection.rollback((Savepoint) savepoint));
        }

        @Override
        public void releaseSavepoint(Object savepoint) {
            session.doWork(connection -> connection.releaseSavepoint((Savepoint) savepoint));
        }
    }
}

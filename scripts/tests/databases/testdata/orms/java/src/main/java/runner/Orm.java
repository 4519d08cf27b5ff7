package runner;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import javax.sql.DataSource;
import org.hibernate.SessionFactory;
import org.hibernate.StatelessSession;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The ways in which a Spring program reaches its database. */
interface Orm {
    PlatformTransactionManager transactions();

    void write(String label, long token);

    void read();

    static Orm open(String name, DataSource dataSource) {
        return switch (name) {
            case "hibernate" -> Hibernate.open(dataSource);
            case "spring-jdbc" -> new SpringJdbc(new JdbcTransactionManager(dataSource), new JdbcTemplate(dataSource));
            default -> throw new IllegalArgumentException("unknown ORM " + name);
        };
    }

    record Hibernate(PlatformTransactionManager transactions, EntityManagerFactory factory, EntityManager entities) implements Orm {
        static Hibernate open(DataSource dataSource) {
            LocalContainerEntityManagerFactoryBean bean = new LocalContainerEntityManagerFactoryBean();
            bean.setDataSource(dataSource);
            bean.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
            bean.setJpaDialect(new SavepointDialect());
            bean.setPackagesToScan(Entry.class.getPackageName());
            bean.afterPropertiesSet();
            EntityManagerFactory factory = bean.getObject();
            JpaTransactionManager transactions = new JpaTransactionManager(factory);
            transactions.setNestedTransactionAllowed(true);
            return new Hibernate(transactions, factory, SharedEntityManagerCreator.createSharedEntityManager(factory));
        }

        @Override
        public void write(String label, long token) {
            if (TransactionSynchronizationManager.isActualTransactionActive()) {
                entities.persist(new Entry(label, token));
                return;
            }
            try (StatelessSession session = factory.unwrap(SessionFactory.class).openStatelessSession()) {
                session.insert(new Entry(label, token));
            }
        }

        @Override
        public void read() {
            entities.createQuery("select e from Entry e where e.id = 1", Entry.class).getResultList();
        }
    }

    record SpringJdbc(PlatformTransactionManager transactions, JdbcTemplate jdbc) implements Orm {
        @Override
        public void write(String label, long token) {
            jdbc.update("INSERT INTO entries (label, token) VALUES (?, ?)", label, token);
        }

        @Override
        public void read() {
            jdbc.queryForList("SELECT id, label, token FROM entries WHERE id = ?", 1);
        }
    }
}

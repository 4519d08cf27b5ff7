"""PostgreSQL's LOCK before a transaction's first query."""

import contextlib

import sqlalchemy

from .case import INSERT, DatabaseTest, add
from .databases import DATABASES

LOCK = "LOCK TABLE entries IN ACCESS SHARE MODE"  # lets the test commit between the lock and the first query
REFUSAL = "can't fence.*Use READ COMMITTED"


class LockTest(DatabaseTest):
    database = DATABASES[0]

    def setUp(self):
        super().setUp()
        self.engine = self.new_engine(isolation_level="REPEATABLE READ")

    @contextlib.contextmanager
    def after(self, *texts):
        with self.engine.begin() as db:
            for sql in texts:
                db.exec_driver_sql(sql)
            yield db

    def assert_sees_current_data(self, db):
        self.administer(INSERT % "'new'")
        self.assertEqual(db.exec_driver_sql("SELECT label FROM entries").scalar(), "new")

    def test_it_is_refused_above_read_committed(self):
        with self.job(self.engine):
            for texts in (
                [LOCK],
                ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", LOCK],
                ["SAVEPOINT a", "NOTIFY a", LOCK],
                [f"SET LOCAL lock_timeout = '1h'; {LOCK}; SELECT 1"],
                ["SELECT 1", "COMMIT", LOCK],
            ):
                with self.subTest(texts), self.assertRaisesRegex(RuntimeError, REFUSAL), self.after(*texts):
                    pass

    def test_it_is_refused_after_a_commit_through_the_driver(self):
        with self.job(self.engine), self.assertRaisesRegex(RuntimeError, REFUSAL), self.after("SELECT 1") as db:
            db.connection.driver_connection.commit()
            db.exec_driver_sql(LOCK)

    def test_a_job_that_swallows_the_refusal_cannot_go_on(self):
        with self.job(self.engine), self.engine.connect() as db:
            self.assertRaises(RuntimeError, db.exec_driver_sql, LOCK)
            self.assertRaisesRegex(RuntimeError, REFUSAL, add, db, "unlocked")

    def test_a_refusal_in_autocommit_leaves_no_transaction(self):
        self.engine = self.new_engine(isolation_level="AUTOCOMMIT")
        with self.job(self.engine), self.after("SET default_transaction_isolation = 'serializable'") as db:
            self.assertRaisesRegex(RuntimeError, REFUSAL, db.exec_driver_sql, f"{LOCK}; SELECT 1")
            add(db, "a")
            self.assert_rows("a")

    def test_it_works_at_read_committed(self):
        with self.job(self.engine), self.after("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", LOCK) as db:
            self.assert_sees_current_data(db)

    def test_it_works_after_the_jobs_first_query(self):
        with self.job(self.engine), self.after("SELECT 1", LOCK) as db:
            add(db, "a")
        self.assert_rows("a")

    def test_it_works_in_a_read_only_transaction(self):
        with self.job(self.engine), self.after("SET TRANSACTION READ ONLY") as db:
            with self.assertRaises(sqlalchemy.exc.ProgrammingError), db.begin_nested():
                db.exec_driver_sql("LOCK missing IN ACCESS SHARE MODE")
            db.exec_driver_sql(LOCK)
            self.assert_sees_current_data(db)

    def test_a_read_only_transaction_cannot_become_writable_unguarded(self):
        texts = "SAVEPOINT a", "RELEASE a", "SET TRANSACTION READ WRITE", INSERT % "'late'"
        with self.refused_job(self.engine) as lease:
            self.take_over(lease)
            with self.assertRaisesRegex(RuntimeError, REFUSAL), self.after("SET TRANSACTION READ ONLY", f"{LOCK}; {'; '.join(texts)}"):
                pass
            with self.after("SET TRANSACTION READ ONLY", LOCK, *texts):
                pass
        self.assert_rows("")

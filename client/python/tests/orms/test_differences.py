"""Where a fenced job can't behave as an unfenced one, the error names the fence and the way out."""

import contextlib
from collections.abc import Callable
from unittest import mock

from django.db import IntegrityError, connection

from fencepost import Lease

from .case import INSERT, TTL, DatabaseTest, add
from .databases import Database, on_each_database, only, only_mysql, only_postgres
from .programs import PROGRAMS, Django, Program, SQLAlchemy

only_psycopg = only(lambda database: database.driver == "psycopg")


@on_each_database
class DifferencesTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.program = Django(self.database)
        self.addCleanup(self.program.close)

    @only_mysql
    def test_diagnostics_in_autocommit(self) -> None:
        with contextlib.closing(SQLAlchemy(self.database)) as program, self.job(program.target), program.connected(atomic=False):
            program.create("a")
            for sql in "SHOW WARNINGS", "select row_count()", "SELECT @@warning_count, 1", "SET @n = ROW_COUNT()":
                self.assertRaisesRegex(RuntimeError, "can't fence.*in a transaction", program.sql, sql)
            self.assertRaisesRegex(RuntimeError, "can't fence.*lastrowid", lambda: program.db.connection.insert_id())
            program.sql(INSERT % "'ROW_COUNT()'")
        self.assert_rows("a ROW_COUNT()")

    @only(lambda database: database.dialect == "mariadb")
    def test_the_drivers_show_warnings_works_in_mariadb(self) -> None:
        with contextlib.closing(SQLAlchemy(self.database)) as program, self.job(program.target), program.connected(atomic=False):
            program.sql("INSERT IGNORE INTO entries (label, token) VALUES ('a', 'no number')")
            self.assertIn("no number", str(program.db.connection.show_warnings()))

    @only_postgres
    def test_a_procedure_that_commits(self) -> None:
        with self.job(connection):
            self.assertRaisesRegex(RuntimeError, "can't be fenced.*unfenced", self.program.sql, "DO $$ BEGIN COMMIT; END $$")

    @only_psycopg
    def test_a_pipeline_that_fails_in_autocommit_says_what_is_committed(self) -> None:
        with self.refused_job(connection) as lease, connection.connection.pipeline():
            self.program.create("a")
            self.assertRaisesRegex(IntegrityError, "The fence has committed.*in a transaction", self.program.create, None)
            self.program.create("b")
            self.take_over(lease)
            self.program.create("late")
        self.assert_rows("a b")

    @only(lambda database: database.driver == "psycopg2")
    def test_a_commit_that_neither_the_driver_nor_the_fence_has_seen(self) -> None:
        engine = self.new_engine()
        with self.job(engine), engine.connect() as db:
            db.connection.driver_connection.cursor().execute("COMMIT")
            self.assertRaisesRegex(RuntimeError, "can't fence.*roll back", add, db, "unguarded")
            db.rollback()
            add(db, "a")
            db.commit()
        self.assert_rows("a")

    @only_psycopg
    def test_a_statement_inside_a_stream_which_also_outlasts_the_block(self) -> None:
        with self.job(connection):
            rows = self.program.cursor().stream("SELECT generate_series(1, 3)")
            next(rows)
            self.assertRaisesRegex(RuntimeError, "can't fence two statements", self.program.create, "never")
        self.assertRaisesRegex(RuntimeError, "has ended", rows.close)
        self.program.create("after")
        self.assert_rows("after")

    @only(lambda database: database.driver != "psycopg")  # it would wait for itself
    def test_a_query_in_the_source_of_a_batch_leaves_no_row_unfenced(self) -> None:
        def row(label: str) -> list[str]:
            self.program.sql("SELECT 1")
            self.take_over(lease)
            return [label]

        with self.refused_job(connection) as lease:
            self.program.cursor().executemany(INSERT, map(row, ["late"]))
        self.assert_rows("")

    def use_a_guard_that_cannot_end_sessions(self) -> None:
        """Gives the programs a database whose guard belongs to an ordinary role."""
        with self.new_engine(isolation_level="AUTOCOMMIT").connect() as db:
            for sql in "DROP DATABASE IF EXISTS kept (FORCE)", "DROP ROLE IF EXISTS keeper", "CREATE ROLE keeper LOGIN", "CREATE DATABASE kept OWNER keeper":
                db.exec_driver_sql(sql)
        keeper = self.new_engine(connect_args={"user": "keeper", "dbname": "kept"})
        self.server.install_guard(keeper)
        with keeper.begin() as db:
            db.exec_driver_sql("CREATE TABLE entries AS SELECT generate_series(1, 500) AS id")
            db.exec_driver_sql("CREATE OR REPLACE FUNCTION fencepost.takeover_timeout() RETURNS interval LANGUAGE sql AS $$SELECT interval '1s'$$")
        self.enterContext(mock.patch.object(Database, "url", lambda _, driver: self.url.set(drivername=f"postgresql+{driver}", database="kept")))

    def assert_names_the_grant(self, kind: type[Program], go_on: Callable[[Program, object], object]) -> None:
        def job() -> None:
            session = program.session_id()
            with program.connected(atomic=True):
                rows = program.stream("id")
                if go_on is fetch:
                    next(rows)
                program.sql("SELECT 1")
                self.wait_until_gone(session)
                go_on(program, rows)

        with self.subTest(kind.__name__), contextlib.closing(kind(self.database)) as program, Lease("payroll", ttl=TTL) as lease:
            self.assertRaisesRegex(Exception, "SQL guard ends.*GRANT pg_signal_backend TO keeper", program.run, job, lease)

    @only_postgres
    def test_slow_work_after_a_select_if_another_role_owns_the_guard(self) -> None:
        self.use_a_guard_that_cannot_end_sessions()
        for kind in PROGRAMS:
            for go_on in query, fetch, commit:
                self.assert_names_the_grant(kind, go_on)


def query(program: Program, rows: object) -> None:
    program.sql("SELECT 1")


def fetch(program: Program, rows: object) -> None:
    list(rows)


def commit(program: Program, rows: object) -> None:
    """The end of the block does that."""

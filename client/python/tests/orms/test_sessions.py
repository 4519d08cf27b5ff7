"""A SQLAlchemy session carries the scope in which it was made."""

import asyncio
import contextlib
import contextvars
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import event, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from fencepost import AsyncLease, Lease, LeaseLost, StaleToken, fenced, unfenced

from ..servers import need
from .case import TTL, DatabaseTest, Entry, add
from .databases import DATABASES


def write(session, label):
    with session.begin():
        add(session, label)


def in_thread(function, *arguments):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments).result()


def in_new_context(function, *arguments):
    return contextvars.Context().run(function, *arguments)


class SessionTest(DatabaseTest):
    database = DATABASES[0]

    def setUp(self):
        super().setUp()
        self.engine = self.new_engine()

    def test_it_is_fenced_in_a_thread_and_refused_there_after_the_block(self):
        with self.refused_job(self.engine) as lease:
            session = Session(self.engine)
            in_thread(write, session, "a")
            self.take_over(lease)
            in_thread(write, session, "late")
        self.assertRaises(StaleToken, in_thread, write, session, "late")
        write(session, "after")
        self.assert_rows("a after")

    def test_it_stays_fenced_in_autocommit_and_after_a_commit_as_text(self):
        engine = self.engine.execution_options(isolation_level="AUTOCOMMIT")
        with self.refused_job(self.engine) as lease, Session(engine) as session:
            in_thread(add, session, "a")
            in_thread(session.execute, text("COMMIT"))
            self.take_over(lease)
            in_thread(add, session, "late")
        self.assert_rows("a")

    def test_a_listener_may_send_the_first_statement(self):
        event.listen(self.engine, "begin", lambda db: db.exec_driver_sql("SET LOCAL lock_timeout = '1h'"))
        with self.refused_job(self.engine) as lease, Session(self.engine) as session:
            in_thread(write, session, "a")
            self.take_over(lease)
            in_thread(write, session, "late")
        self.assert_rows("a")

    def test_a_long_lived_session_works_between_runs_and_in_the_next(self):
        def next_run(session):
            with self.job(self.engine):
                write(session, "next")

        with self.job(self.engine):
            sessions = Session(self.engine), scoped_session(sessionmaker(self.engine))
            for session in sessions:
                write(session, "a")
        for session in sessions:
            write(session, "between")
            next_run(session)
            in_thread(next_run, session)
        self.assert_rows("a a between next next between next next")

    def test_after_a_clean_end_another_thread_may_read_but_not_write(self) -> None:
        def job() -> tuple[Session, Entry]:
            with self.job(self.engine):
                session = Session(self.engine)
                entry = Entry(label="a", token=0)
                session.add(entry)
                session.commit()
            return session, entry

        session, entry = in_thread(job)
        with session:
            self.assertEqual(entry.label, "a")
            session.commit()
            self.assertEqual(entry.label, "a")
            for sql in "DELETE FROM entries", "WITH gone AS (DELETE FROM entries RETURNING id) SELECT id FROM gone", "SELECT own_function()":
                self.assertRaises(LeaseLost, session.execute, text(sql))
            entry.label = "late"
            self.assertRaises(LeaseLost, session.commit)
        self.assert_rows("a")

    def scoped(self) -> scoped_session:
        session = scoped_session(sessionmaker(self.engine))
        self.addCleanup(session.remove)
        return session

    def test_reading_an_attribute_after_the_commit_does_not_stop_later_runs(self) -> None:
        session = self.scoped()
        for inside, between in (True, False), (True, True), (False, True), (True, False):
            with self.job(self.engine):
                entry = Entry(label="a", token=0)
                session.add(entry)
                session.commit()
                if inside:
                    self.assertGreater(entry.id, 0)
            self.administer("SELECT token FROM fencepost.watermarks FOR UPDATE NOWAIT")
            if between:
                self.assertGreater(session.query(Entry).count(), 0)
        self.administer("UPDATE entries SET token = 7")
        with self.refused_job(self.engine) as lease:
            self.assertEqual(entry.token, 7)
            self.take_over(lease)
            add(session, "late")
        self.assert_rows("a a a a")

    def test_a_session_that_no_job_has_used_keeps_its_transaction(self) -> None:
        with self.job(self.engine):
            pass
        with Session(self.engine) as session:
            session.query(Entry).all()
            with self.assertRaisesRegex(RuntimeError, "inside an open transaction"), self.job(self.engine):
                self.fail("the job has started")

    def test_what_is_left_open_beyond_reading_cannot_commit(self) -> None:
        session = self.scoped()
        self.administer("INSERT INTO entries VALUES (0, 'a', 0)")
        for work in (
            lambda: session.execute(text("SELECT set_config('lock_timeout', '1h', true)")),
            lambda: session.query(Entry).with_for_update().all(),
            lambda: session.execute(text("WITH gone AS (DELETE FROM entries RETURNING id) SELECT id FROM gone")),
            lambda: setattr(session.query(Entry).one(), "label", "late"),
            lambda: session.add(Entry(label="late", token=0)),
        ):
            with self.job(self.engine):
                session.query(Entry).all()
            with self.job(self.engine):
                work()
            self.assertRaisesRegex((RuntimeError, LeaseLost), "has ended", session.commit)
            session.rollback()
        self.assert_rows("a")

    def test_a_write_between_runs_is_not_dropped_and_a_leftover_thread_is_refused(self) -> None:
        session = self.scoped()
        with self.job(self.engine):
            session.query(Entry).all()
        add(session, "a")
        with self.assertRaisesRegex(RuntimeError, "inside an open transaction"), self.job(self.engine):
            self.fail("the job has started")
        session.commit()
        with self.job(self.engine):
            session.query(Entry).all()
        self.assertRaises(LeaseLost, in_thread, add, session(), "late")
        self.assert_rows("a")

    def test_an_async_session_that_has_read_works_in_the_next_runs_task(self) -> None:
        async def run(session: AsyncSession) -> None:
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, session.bind, "entries"):
                await add(session, "a")
                await session.commit()
                await session.execute(text("SELECT 1"))

        async def main() -> None:
            engine = create_async_engine(self.database.url(self.database.async_driver))
            async with AsyncSession(engine) as session:
                await asyncio.create_task(run(session))
                await run(session)
                await run(session)
            await engine.dispose()

        asyncio.run(main())
        self.assert_rows("a a a")

    def test_its_connection_from_before_the_block_is_free_afterwards(self):
        with self.engine.connect() as db:
            with self.refused_job(self.engine) as lease, Session(db) as session:
                self.take_over(lease)
                in_thread(write, session, "late")
            in_thread(write, db, "after")
        self.assert_rows("after")

    def test_unfenced_and_other_engines_are_left_alone(self):
        with self.job(self.engine) as lease, Session(self.engine) as session:
            self.take_over(lease)
            in_thread(write, Session(self.new_engine()), "a")
            with unfenced():
                write(session, "b")
        self.assert_rows("a b")

    def test_one_worker_serves_the_steps_of_overlapping_requests(self):
        def dependency(lease):
            with fenced(lease, self.engine, "entries"), Session(self.engine) as session, session.begin():
                yield session

        with Lease("payroll", ttl=TTL) as lease:
            requests = dependency(lease), dependency(lease)
            for request in requests:
                session = in_new_context(next, request)
                in_new_context(add, session, "a")
            for request in requests:
                in_new_context(next, request, None)
            self.assertRaisesRegex(RuntimeError, "has ended", in_new_context, write, session, "late")
        self.assert_rows("a a")

    def test_an_async_session_is_fenced_in_a_task_without_the_context(self):
        async def write_late(session):
            with contextlib.suppress(LeaseLost):
                async with session.begin():
                    await add(session, "late")

        async def main():
            engine = create_async_engine(self.database.url(self.database.async_driver))
            with self.assertRaises(StaleToken):
                async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                    session = async_sessionmaker(engine)()
                    self.take_over(lease)
                    task = in_new_context(asyncio.create_task, write_late(session))
                    await asyncio.shield(task)
            await task
            await asyncio.create_task(write_late(session))
            await engine.dispose()

        need(self.database.async_driver)
        asyncio.run(main())
        self.assert_rows("")

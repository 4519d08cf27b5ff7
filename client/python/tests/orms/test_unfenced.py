"""unfenced() ends with its block, also for the copies of the context that were made in it."""

import asyncio
import contextlib
import contextvars
import os
import unittest
from unittest import mock

from django.db import connection, transaction
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

from fencepost import AsyncLease, Lease, LeaseLost, StaleToken, fenced, reset_fence, unfenced

from ..servers import need, run_program
from . import django_project
from .case import INSERT, TTL, DatabaseTest, add
from .databases import DATABASES
from .django_project import entries


def copy_unfenced():
    with unfenced():
        return contextvars.copy_context()


class EitherORM:
    """A subclass has the attribute target, and the methods begin and autocommit_cursor."""

    database = DATABASES[0]

    def write(self, label):
        with self.begin() as write:
            write(label)

    def test_a_copy_is_unfenced_only_during_the_block(self):
        with self.refused_job(self.target) as lease:
            self.take_over(lease)
            with unfenced():
                context = contextvars.copy_context()
                context.run(self.write, "a")
            context.run(self.write, "late")
        self.assert_rows("a")

    def test_a_copy_belongs_to_the_job_and_is_refused_after_it(self):
        with self.job(self.target):
            context = copy_unfenced()
            context.run(self.write, "a")
        self.assertRaises(LeaseLost, context.run, self.write, "late")
        context.run(unfenced()(self.write), "b")
        self.assert_rows("a b")

    def test_a_copy_from_before_the_job_is_fenced_with_all_threads(self):
        self.addCleanup(reset_fence, self.target)
        context = copy_unfenced()
        with self.refused_job(self.target, all_threads=True) as lease:
            self.take_over(lease)
            context.run(self.write, "late")
        self.assert_rows("")

    def test_an_outer_block_outlasts_an_inner_one(self):
        with self.refused_job(self.target) as lease:
            self.take_over(lease)
            with unfenced():
                context = copy_unfenced()
                context.run(self.write, "a")
            context.run(self.write, "late")
        self.assert_rows("a")

    def test_a_block_in_the_copy_outlasts_the_block_that_was_copied(self):
        own = unfenced()
        with self.refused_job(self.target) as lease:
            self.take_over(lease)
            with unfenced():
                context = contextvars.copy_context()
                context.run(own.__enter__)
            context.run(self.write, "a")
            context.run(own.__exit__, None, None, None)
            context.run(self.write, "late")
        self.assert_rows("a")

    def test_a_job_inside_the_block_is_fenced(self):
        with unfenced(), self.refused_job(self.target) as lease:
            context = copy_unfenced()
            self.take_over(lease)
            context.run(self.write, "late")
        self.assert_rows("")

    def test_a_job_inside_the_block_fences_the_blocks_earlier_copies_with_all_threads(self):
        self.addCleanup(reset_fence, self.target)
        with unfenced():
            context = contextvars.copy_context()
            with self.refused_job(self.target, all_threads=True) as lease:
                self.take_over(lease)
                context.run(self.write, "late")
        self.assert_rows("")

    def test_a_job_that_begins_in_a_copy_does_not_replace_the_ended_job(self):
        def run_next():
            with self.job(self.target):
                self.write("next")

        with self.job(self.target):
            leftover = contextvars.copy_context()
        leftover.run(unfenced()(run_next))
        self.assertRaises(LeaseLost, leftover.run, self.write, "late")
        self.assert_rows("next")

    def test_a_transaction_that_outlives_the_block_cannot_commit(self):
        block = contextlib.ExitStack()
        with self.job(self.target):
            with unfenced():
                context = contextvars.copy_context()
                write = context.run(block.enter_context, self.begin())
                context.run(write, "late")
            self.assertRaisesRegex(RuntimeError, "began outside", context.run, block.close)
        self.assert_rows("")

    def test_a_cursor_that_outlives_the_block_is_fenced(self):
        with self.refused_job(self.target) as lease:
            self.take_over(lease)
            with unfenced():
                cursor = self.autocommit_cursor()
                cursor.execute(INSERT, ("a",))
            cursor.execute(INSERT, ("late",))
        self.assert_rows("a")


class DjangoUnfencedTest(EitherORM, DatabaseTest):
    target = "default"

    def setUp(self):
        super().setUp()
        django_project.use(self.database)
        self.addCleanup(connection.close)

    @contextlib.contextmanager
    def begin(self):
        with transaction.atomic():
            yield lambda label: entries.create(label=label, token=0)

    def autocommit_cursor(self):
        return connection.cursor()


class SQLAlchemyUnfencedTest(EitherORM, DatabaseTest):
    def setUp(self):
        super().setUp()
        self.target = self.new_engine()

    @contextlib.contextmanager
    def begin(self):
        with Session(self.target) as session, session.begin():
            yield lambda label: add(session, label)

    def autocommit_cursor(self):
        db = self.enterContext(self.target.execution_options(isolation_level="AUTOCOMMIT").connect())
        return db.connection.cursor()

    def test_a_session_of_the_job_fences_a_copy_from_before_the_job(self):
        context = copy_unfenced()
        with self.refused_job(self.target) as lease, Session(self.target) as session:
            self.take_over(lease)
            context.run(add, session, "late")
            context.run(session.commit)
        self.assert_rows("")

    def test_an_ended_job_refuses_a_copy_after_a_job_on_another_engine(self):
        def run_others():
            for _ in range(3):
                with Lease("other", ttl=TTL) as lease, fenced(lease, self.new_engine()):
                    pass

        with self.job(self.target):
            context = copy_unfenced()
        context.run(run_others)
        self.assertRaises(LeaseLost, context.run, self.write, "late")
        self.assert_rows("")


class AsyncUnfencedTest(DatabaseTest, unittest.IsolatedAsyncioTestCase):
    database = DATABASES[0]

    async def test_a_task_is_unfenced_only_during_the_block(self):
        async def write(label):
            async with engine.begin() as db:
                await add(db, label)

        need(self.database.async_driver)
        engine = create_async_engine(self.database.url(self.database.async_driver))
        self.addAsyncCleanup(engine.dispose)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                self.take_over(lease)
                with unfenced():
                    await asyncio.create_task(write("a"))
                    late = asyncio.create_task(write("late"))  # first runs at the await below
                await late
        self.assert_rows("a")

    async def test_to_thread_is_unfenced_during_the_block(self):
        def write(label):
            with engine.begin() as db:
                add(db, label)

        engine = self.new_engine()
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                self.take_over(lease)
                with unfenced():
                    await asyncio.to_thread(write, "a")
                    late = asyncio.create_task(asyncio.to_thread(write, "late"))
                await late
        self.assert_rows("a")


class InheritingThreadsTest(DatabaseTest):
    """With -X thread_inherit_context=1, a thread starts with a copy of its creator's context."""

    database = DATABASES[0]

    def run_inheriting(self, program):
        with mock.patch.dict(os.environ, PYTHON_THREAD_INHERIT_CONTEXT="1"):
            return run_program(POOL + program, self.url.render_as_string(hide_password=False))

    def test_a_pools_thread_that_starts_in_the_block_is_fenced_after_it(self):
        printed = self.run_inheriting("""
    with contextlib.suppress(LeaseLost), job() as lease:
        with unfenced():
            pool.submit(write, "a").result()
            send(f"SELECT fencepost_guard('entries', 'payroll', {lease.token + 1})")
        print(type(pool.submit(write, "late").exception()).__name__)
""")
        self.assert_rows("a")
        self.assertEqual(printed, "StaleToken")

    def test_the_error_says_how_a_pool_serves_the_next_run(self):
        printed = self.run_inheriting("""
    with job():
        pool.submit(write, "a").result()
    with job():
        print(repr(pool.submit(write, "late").exception()))
        pool.submit(contextvars.copy_context().run, write, "next").result()
""")
        self.assert_rows("a next")
        self.assertRegex(printed, r"^LeaseLost.*it was released.*submit\(contextvars.copy_context\(\).run, work\)")

    def test_only_a_thread_that_has_outlived_its_job_gets_that_advice(self):
        printed = self.run_inheriting("""
    def report(work=lambda: write("late")):
        try:
            work()
        except Exception as error:
            print(type(error).__name__, "thread_inherit_context" in str(error))

    with Lease("payroll", ttl=3600, wait=600) as lease:
        with fenced(lease, engine, "entries"):
            pool.submit(write, "a").result()
            leftover = contextvars.copy_context()
            db = engine.connect()
        pool.submit(report).result()
        leftover.run(report)
        pool.submit(contextvars.Context().run, report, lambda: db.exec_driver_sql("SELECT 1")).result()

    with contextlib.suppress(LeaseLost), job() as lease, ThreadPoolExecutor(1) as pool:
        with unfenced():
            send(f"SELECT fencepost_guard('entries', 'payroll', {lease.token + 1})")
        for _ in "refused by the database", "refused by the client":
            pool.submit(report).result()
""")
        self.assert_rows("a")
        self.assertEqual(printed.splitlines(), ["RuntimeError True"] + ["RuntimeError False"] * 2 + ["StaleToken False"] * 2)


POOL = """
    import contextlib, contextvars, sys
    from concurrent.futures import ThreadPoolExecutor
    import sqlalchemy
    from fencepost import Lease, LeaseLost, fenced, unfenced

    engine = sqlalchemy.create_engine(sys.argv[1])
    pool = ThreadPoolExecutor(1)

    def send(sql):
        with engine.begin() as db:
            db.exec_driver_sql(sql)

    def write(label):
        send(f"INSERT INTO entries (label, token) VALUES ('{label}', 0)")

    @contextlib.contextmanager
    def job():
        with Lease("payroll", ttl=3600, wait=600) as lease, fenced(lease, engine, "entries", all_threads=True):
            yield lease
"""

"""fenced with all_threads=True."""

import asyncio
import contextlib
import contextvars
import functools
import gc
import threading
import unittest
import weakref
from concurrent.futures import ThreadPoolExecutor

import sqlalchemy
from django.db import connection, connections, transaction
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from fencepost import AsyncLease, Lease, LeaseLost, StaleToken, fenced, reset_fence, unfenced

from ..servers import need, run_program
from . import django_project
from .case import TTL, DatabaseTest, Entry, add
from .databases import DATABASES, on_each_database, only_mysql
from .django_project import entries


class EitherORM:
    """A subclass has the attribute target, and the methods write and begin."""

    def setUp(self):
        super().setUp()
        self.pool = ThreadPoolExecutor(1)
        self.addCleanup(self.pool.shutdown)
        self.in_pool(threading.current_thread)  # starts the thread, so that it can inherit no job's context

    def in_pool(self, function, *arguments):
        return self.pool.submit(function, *arguments).result()

    def run_job(self):
        return self.job(self.target, all_threads=True)

    def begin_in_pool(self, label):
        """Writes in a transaction, and returns a function that commits it."""
        block = contextlib.ExitStack()
        write = self.in_pool(block.enter_context, self.begin())
        self.in_pool(write, label)
        return functools.partial(self.in_pool, block.close)

    def assert_closed_until_reset(self, cause):
        message = f"{cause}.*reset_fence"
        for all_threads in True, False:
            with self.assertRaisesRegex(RuntimeError, message), self.job(self.target, all_threads=all_threads):
                self.fail("the job has started")
        self.assertRaisesRegex(LeaseLost, message, self.in_pool, self.write, "late")
        self.assertRaisesRegex(LeaseLost, message, self.write, "late")
        reset_fence(self.target)
        with self.run_job():
            self.in_pool(self.write, "next")

    def test_an_older_pool_is_fenced_and_a_loss_closes_the_fence(self):
        self.in_pool(self.write, "before")
        with self.assertRaises(StaleToken), self.run_job() as lease:
            self.in_pool(self.write, "a")
            self.take_over(lease)
            self.assertRaises(StaleToken, self.in_pool, self.write, "late")
        self.forget_watermarks()
        self.assert_closed_until_reset("lost its lease")
        self.assert_rows("before a next")

    def test_a_plain_thread_is_fenced(self):
        def work():
            with contextlib.suppress(StaleToken):
                self.write("late")
            connections.close_all()

        with self.assertRaises(StaleToken), self.run_job() as lease:
            self.take_over(lease)
            thread = threading.Thread(target=work)
            thread.start()
            thread.join()
        self.assert_rows("")

    def test_a_clean_end_needs_no_reset(self):
        for _ in range(2):
            with self.run_job():
                self.in_pool(self.write, "a")
            self.in_pool(self.write, "after")
        self.assert_rows("a after a after")

    def test_an_exception_closes_the_fence(self):
        with self.assertRaises(TimeoutError), self.run_job():
            raise TimeoutError
        self.assert_closed_until_reset("raised TimeoutError")
        self.assert_rows("next")

    def test_a_transaction_that_is_open_at_the_start_cannot_commit(self):
        for _ in "the database's first block", "a later one":
            commit = self.begin_in_pool("early")
            with self.run_job():
                self.assertRaisesRegex(RuntimeError, "began outside", commit)
        self.assert_rows("")

    def test_a_transaction_that_is_open_at_the_end_cannot_commit_and_closes_the_fence(self):
        with self.run_job():
            commit = self.begin_in_pool("late")
        self.assertRaises(LeaseLost, commit)
        self.assert_closed_until_reset("left a transaction open")
        self.assert_rows("next")


@on_each_database
class DjangoThreadsTest(EitherORM, DatabaseTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        django_project.use(cls.database)

    def setUp(self):
        super().setUp()
        self.target = self.id()  # an alias that was never fenced
        connections.settings[self.target] = dict(connection.settings_dict)
        self.addCleanup(connections.settings.pop, self.target)
        self.addCleanup(reset_fence, self.target)
        self.addCleanup(connections.close_all)
        self.addCleanup(self.in_pool, connections.close_all)

    def write(self, label):
        entries.using(self.target).create(label=label, token=0)

    @contextlib.contextmanager
    def begin(self):
        with transaction.atomic(self.target):
            yield self.write

    @only_mysql
    def test_a_connection_whose_set_up_was_refused_is_not_kept(self):
        with self.assertRaises(TimeoutError), self.run_job():
            raise TimeoutError
        self.assertRaises(LeaseLost, self.in_pool, self.write, "late")
        self.assertIsNone(self.in_pool(lambda: connections[self.target].connection))


class SQLAlchemyThreadsTest(EitherORM, DatabaseTest):
    database = DATABASES[0]

    def setUp(self):
        super().setUp()
        self.target = self.new_engine()
        self.addCleanup(reset_fence, self.target)

    def write(self, label):
        with self.begin() as write:
            write(label)

    @contextlib.contextmanager
    def begin(self):
        with Session(self.target) as session, session.begin():
            yield functools.partial(add, session)

    def test_a_loss_that_only_the_release_finds_closes_the_fence(self):
        with self.assertRaisesRegex(LeaseLost, "before it was released"), self.run_job():
            self.server._process.ask("revoke", "payroll", None)  # without telling the client
        self.assert_closed_until_reset("lost its lease")

    def test_blocks_cannot_overlap(self):
        def enter(all_threads):
            with Lease("other", ttl=TTL) as lease, fenced(lease, self.target.execution_options(), all_threads=all_threads):
                self.fail("the job has started")

        for first, second in (True, True), (True, False), (False, True):
            with self.job(self.target, all_threads=first):
                self.assertRaisesRegex(RuntimeError, "can't overlap", enter, second)
                self.assertRaisesRegex(RuntimeError, "can't overlap", self.in_pool, enter, second)

    def test_a_running_block_cannot_be_reset(self):
        with self.run_job():
            self.assertRaisesRegex(RuntimeError, "is running", self.in_pool, reset_fence, self.target)

    def test_a_block_that_fails_to_start_closes_nothing(self):
        self.administer(self.guard_call(10**9))
        with self.assertRaises(StaleToken), self.run_job():
            self.fail("the job has started")
        self.forget_watermarks()
        with self.run_job():
            self.write("a")

    def test_a_copy_of_the_engine_is_fenced_after_dispose(self):
        with self.assertRaises(StaleToken), self.run_job() as lease, ThreadPoolExecutor(1) as pool:
            self.target.dispose()
            self.target = self.target.execution_options(isolation_level="AUTOCOMMIT")
            self.take_over(lease)
            pool.submit(self.write, "late").result()
        self.assert_rows("")

    def test_unfenced_exempts_only_its_own_thread(self):
        with self.assertRaises(StaleToken), self.run_job() as lease, unfenced():
            self.take_over(lease)
            self.write("a")
            self.in_pool(self.write, "late")
        with unfenced():
            self.write("b")
        self.assert_rows("a b")

    def test_what_is_left_from_a_clean_run_cannot_borrow_the_next_token(self):
        with self.run_job():
            context = contextvars.copy_context()
            db = self.in_pool(self.target.connect)
            given = Session(self.target)
            unflushed = self.in_pool(Session, self.target)
            self.in_pool(unflushed.add, Entry(label="late", token=0))
        with self.run_job(), db, given, unflushed:
            self.assertRaises(LeaseLost, self.in_pool, context.run, self.write, "late")
            self.assertRaises(LeaseLost, self.in_pool, add, db, "late")
            self.assertRaises(LeaseLost, self.in_pool, add, given, "late")
            self.assertRaises(LeaseLost, self.in_pool, unflushed.commit)
        self.assert_rows("")

    def test_a_workers_scoped_session_serves_each_run(self):
        session = scoped_session(sessionmaker(self.target))
        for label in "ab":
            with self.run_job():
                self.in_pool(add, session, label)
                self.in_pool(session.commit)
        self.assert_rows("a b")

    def test_a_child_that_a_worker_forks_is_refused(self):
        with self.run_job():
            self.assertTrue(self.in_pool(self.in_child, lambda: self.write("child")))
        self.assert_rows("")

    def test_the_engines_of_former_runs_are_not_kept(self):
        engine = sqlalchemy.create_engine(self.url)
        former = weakref.ref(engine)
        with self.job(engine, all_threads=True):
            del engine
        with self.run_job():
            gc.collect()
        self.assertIsNone(former())

    def test_gevent(self):
        need("gevent")
        self.assertEqual(run_program(GEVENT, self.url.render_as_string(hide_password=False)).split(), ["StaleToken"] * 4)
        self.assert_rows("a a a a")


GEVENT = """
    from gevent import monkey
    monkey.patch_all()

    import contextlib, sys
    import gevent, sqlalchemy
    from django.conf import settings
    from django.db import connection
    from fencepost import Lease, StaleToken, fenced, unfenced

    url = sqlalchemy.make_url(sys.argv[1])
    engine = sqlalchemy.create_engine(url)
    default = dict(ENGINE="django.db.backends.postgresql", HOST=url.host, PORT=url.port, USER=url.username, NAME=url.database)
    settings.configure(DATABASES={"default": default})

    def with_sqlalchemy(sql):
        with engine.begin() as db:
            db.exec_driver_sql(sql)

    def with_django(sql):
        with contextlib.closing(connection), connection.cursor() as cursor:
            cursor.execute(sql)

    def write_in_greenlets(send, label):
        sql = f"INSERT INTO entries (label, token) VALUES ('{label}', 0)"
        return gevent.joinall([gevent.spawn(send, sql) for _ in range(2)])

    for database, send in (engine, with_sqlalchemy), ("default", with_django):
        name = send.__name__
        with contextlib.suppress(StaleToken), Lease(name, ttl=3600) as lease, fenced(lease, database, name, all_threads=True):
            write_in_greenlets(send, "a")
            with unfenced():
                send(f"SELECT fencepost_guard('{name}', '{name}', {lease.token + 1})")
            for greenlet in write_in_greenlets(send, "late"):
                print(type(greenlet.exception).__name__)
"""


class AsyncThreadsTest(DatabaseTest, unittest.IsolatedAsyncioTestCase):
    database = DATABASES[0]

    async def test_a_task_without_the_context_is_fenced_and_a_loss_closes_the_fence(self):
        async def write(label):
            async with engine.begin() as db:
                await add(db, label)

        need(self.database.async_driver)
        engine = create_async_engine(self.database.url(self.database.async_driver))
        self.addAsyncCleanup(engine.dispose)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries", all_threads=True):
                self.take_over(lease)
                await contextvars.Context().run(asyncio.create_task, write("late"))
        with self.assertRaisesRegex(StaleToken, "reset_fence"):
            await write("late")
        reset_fence(engine)
        await write("after")
        self.assert_rows("after")

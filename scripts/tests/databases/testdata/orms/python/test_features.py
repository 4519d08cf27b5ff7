"""Tests fenced with what only Python's ORMs and drivers have. TestORMFeaturesOfPython runs it on each database."""

import asyncio
import contextlib
import contextvars
import gc
import importlib
import io
import os
import queue
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import django.test
import sqlalchemy
import with_django
from asgiref.sync import sync_to_async
from django.db import DatabaseError, connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from fencepost import (
    AsyncLease,
    Hooks,
    Lease,
    LeaseLost,
    StaleToken,
    fenced,
    refusal,
    testing,
    unfenced,
)
from fencepost._sql.guard import Guard
from sqlalchemy import insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from with_sqlalchemy import Entry, url

POSTGRES = os.environ["DIALECT"] == "postgres"
DRIVER = os.environ["PYTHON_DRIVER"]
JOB = {
    "dialect": os.environ["DIALECT"],
    "port": int(os.environ["PORT"]),
    "user": "postgres" if POSTGRES else "root",
    "database": "postgres" if POSTGRES else "shop",
}
GUARD = ("SELECT" if POSTGRES else "CALL") + " fencepost_guard('entries', 'payroll', {})"
INSERT = "INSERT INTO entries (label, token) VALUES (%s, 0)"
TTL = 3600

entries = with_django.Django(JOB).entries
admin = sqlalchemy.create_engine(url(JOB, DRIVER))
only_postgres = unittest.skipUnless(POSTGRES, "only PostgreSQL has this")
only_mysql = unittest.skipIf(POSTGRES, "only MariaDB and MySQL have this")


def setUpModule():
    unittest.addModuleCleanup(testing.start().stop)
    unittest.addModuleCleanup(admin.dispose)
    key = "bigserial" if POSTGRES else "bigint AUTO_INCREMENT"
    administer("DROP TABLE IF EXISTS entries", f"CREATE TABLE entries (id {key} PRIMARY KEY, label varchar(100) NOT NULL, token bigint NOT NULL)")


def administer(*statements):
    with admin.begin() as db:
        for sql in statements:
            db.execute(text(sql))


def take_over(lease):
    """The database sees a newer token, and the client doesn't know."""
    administer(GUARD.format(lease.token + 1000))


def add(db, label):
    return db.execute(insert(Entry).values(label=label, token=0))


def copy_in(cursor, label):
    sql = "COPY entries (label, token) FROM STDIN"
    if DRIVER == "psycopg2":
        cursor.copy_expert(sql, io.StringIO(f"{label}\t0\n"))
        return
    with cursor.copy(sql) as copy:
        copy.write_row((label, 0))


class Base(unittest.TestCase):
    def setUp(self):
        administer("DELETE FROM entries", "DELETE FROM fencepost.watermarks" if POSTGRES else "DELETE FROM fencepost_watermarks")

    def assert_rows(self, want):
        with admin.connect() as db:
            self.assertEqual(" ".join(db.scalars(select(Entry.label).order_by(Entry.id))), want)

    @contextlib.contextmanager
    def job(self, database):
        with Lease("payroll", ttl=TTL) as lease, fenced(lease, database, "entries"):
            yield lease

    @contextlib.contextmanager
    def refused_job(self, database):
        with self.assertRaises(StaleToken), self.job(database) as lease:
            yield lease

    def in_child(self, work):
        """Whether work raises LeaseLost in a forked child."""
        pid = os.fork()
        if pid == 0:
            try:
                work()
            except LeaseLost:
                os._exit(0)
            finally:
                os._exit(1)
        return os.waitpid(pid, 0)[1] == 0


class SQLAlchemyTest(Base):
    def setUp(self):
        super().setUp()
        self.engine = self.new_engine()

    def new_engine(self, **options):
        engine = sqlalchemy.create_engine(url(JOB, DRIVER), **options)
        self.addCleanup(engine.dispose)
        return engine

    def test_a_session_is_fenced_after_each_commit(self):
        with self.refused_job(self.engine) as lease, Session(self.engine) as session:
            session.add_all([Entry(label="a", token=0), Entry(label="b", token=0)])
            session.commit()
            take_over(lease)
            session.add(Entry(label="late", token=0))
            session.commit()
        self.assert_rows("a b")

    def test_the_block_reports_a_swallowed_flush(self):
        with self.assertRaises(StaleToken), Lease("payroll", ttl=TTL) as lease:
            with fenced(lease, self.engine, "entries"), Session(self.engine) as session, session.begin():
                take_over(lease)
                session.add(Entry(label="late", token=0))
                with contextlib.suppress(StaleToken):
                    session.flush()
            self.fail("the job seems to have succeeded")

    def test_the_hook_gets_the_stale_token(self):
        losses = queue.Queue()
        hooks = Hooks(lost=lambda lease, error: losses.put(error))
        with self.assertRaises(StaleToken), Lease("payroll", ttl=TTL, hooks=hooks) as lease:
            take_over(lease)
            with fenced(lease, self.engine, "entries"):
                self.fail("the job has started")
        self.assertIsInstance(losses.get(timeout=120), StaleToken)

    def test_an_autocommit_engine_with_executemany(self):
        engine = self.new_engine(isolation_level="AUTOCOMMIT")
        with self.refused_job(engine) as lease, engine.connect() as db:
            db.exec_driver_sql(INSERT, [("a",), ("b",)])
            self.assert_rows("a b")
            take_over(lease)
            db.exec_driver_sql(INSERT, [("late",), ("late",)])
        self.assert_rows("a b")

    def test_a_raw_connection(self):
        with self.refused_job(self.engine) as lease, contextlib.closing(self.engine.raw_connection()) as raw, raw.cursor() as cursor:
            cursor.execute(INSERT, ["a"])
            raw.commit()
            take_over(lease)
            cursor.execute(INSERT, ["late"])
            raw.commit()
        self.assert_rows("a")

    @unittest.skipUnless(DRIVER == "psycopg", "only psycopg 3 has this")
    def test_the_drivers_transaction_block_is_refused(self):
        with self.job(self.engine) as lease, contextlib.closing(self.engine.raw_connection()) as raw, self.assertRaisesRegex(RuntimeError, "can't fence"):
            with raw.transaction():
                raw.execute(INSERT, ["a"])
            take_over(lease)
            with raw.transaction():
                raw.execute(INSERT, ["late"])
        self.assert_rows("")

    @only_mysql
    def test_the_drivers_begin_is_followed_and_its_query_is_refused(self):
        with self.refused_job(self.engine) as lease, contextlib.closing(self.engine.raw_connection()) as raw:
            raw.cursor().execute(INSERT, ["a"])
            raw.begin()
            take_over(lease)
            with self.assertRaisesRegex(RuntimeError, "can't fence"):
                raw.query(INSERT % "'late'")
            raw.cursor().execute(INSERT, ["late"])
            raw.commit()
        self.assert_rows("a")

    @only_postgres
    def test_a_savepoint_from_before_the_first_block_does_not_undo_the_guard(self):
        with contextlib.closing(self.engine.raw_connection()) as raw:
            raw.cursor().execute("SAVEPOINT early")
            with self.refused_job(self.engine) as lease:
                raw.cursor().execute(INSERT, ["undone"])
                raw.cursor().execute("ROLLBACK TO early")
                take_over(lease)
                raw.cursor().execute(INSERT, ["late"])
                raw.commit()
        self.assert_rows("")

    def test_a_former_holder_is_out_when_the_block_begins(self):
        with Lease("payroll", ttl=TTL) as former:
            call = GUARD.format(former.token).replace("guard", "guard_concurrent")
        administer(call)
        with admin.connect() as db:
            db.execute(text(call))
            add(db, "late")
            with self.job(self.engine), self.assertRaises(sqlalchemy.exc.DBAPIError):
                db.commit()
        self.assert_rows("")

    @only_postgres
    def test_copy(self):
        with self.refused_job(self.engine) as lease:
            with self.engine.begin() as db:
                copy_in(db.connection.cursor(), "a")
            take_over(lease)
            with self.engine.begin() as db:
                copy_in(db.connection.cursor(), "late")
        self.assert_rows("a")

    def test_streamed_results(self):
        with self.job(self.engine), self.engine.begin() as db:
            for label in "abc":
                add(db, label)
            self.assertEqual(list(db.scalars(select(Entry.label).order_by(Entry.id).execution_options(yield_per=1))), ["a", "b", "c"])
            add(db, "d")
        self.assert_rows("a b c d")

    @only_mysql
    def test_streaming_in_autocommit_fails_rather_than_losing_rows(self):
        engine = self.new_engine(isolation_level="AUTOCOMMIT")
        with self.job(engine), engine.connect() as db:
            add(db, "a")
            with self.assertRaisesRegex(RuntimeError, "run it in a transaction"):
                db.execute(select(Entry.label).execution_options(stream_results=True))
            add(db, "b")
        self.assert_rows("a b")

    def test_a_connection_from_before_the_block_is_fenced_only_inside(self):
        engine = self.new_engine(pool_size=1, max_overflow=0)
        with engine.connect() as db:
            with self.refused_job(engine) as lease:
                take_over(lease)
                add(db, "late")
            db.rollback()
            add(db, "after")
            db.commit()
        self.assert_rows("after")

    def test_a_connection_from_inside_stays_fenced_in_a_thread_and_afterwards(self):
        with Lease("payroll", ttl=TTL) as lease:
            with fenced(lease, self.engine, "entries"):
                db = self.engine.connect()
            with db, ThreadPoolExecutor(1) as thread, self.assertRaisesRegex(RuntimeError, "has ended"):
                thread.submit(add, db, "late").result()

    def test_a_transaction_that_is_left_open_frees_its_locks_and_cannot_commit(self):
        with Lease("payroll", ttl=TTL) as lease, Session(self.engine) as session:
            with fenced(lease, self.engine, "entries"):
                add(session, "late")
            administer(f"SELECT token FROM fencepost{'.' if POSTGRES else '_'}watermarks FOR UPDATE NOWAIT")
            with self.assertRaisesRegex(RuntimeError, "has ended"):
                session.commit()
            session.rollback()
            add(session, "after")
            session.commit()
        self.assert_rows("after")

    def test_changes_that_a_session_has_not_sent_cannot_commit_after_the_block(self):
        with Lease("payroll", ttl=TTL) as lease, Session(self.engine, expire_on_commit=False) as session:
            with self.assertRaisesRegex(RuntimeError, "has ended"), session.begin(), fenced(lease, self.engine, "entries"):
                session.add(Entry(label="added", token=0))
            entry = Entry(label="a", token=0)
            with fenced(lease, self.engine, "entries"):
                session.add(entry)
                session.commit()
                entry.label = "changed"
            with self.assertRaisesRegex(RuntimeError, "has ended"):
                session.commit()
            session.rollback()
            session.add(Entry(label="after", token=0))
            session.commit()
        self.assert_rows("a after")

    def test_a_session_of_another_engine_can_commit_after_the_block(self):
        with self.job(self.engine), self.engine.begin() as db:
            add(db, "a")
        with Session(self.engine) as session, session.begin(), self.job(self.new_engine()):
            session.add(Entry(label="b", token=0))
        self.assert_rows("a b")

    def test_a_transaction_of_another_thread_is_not_adopted(self):
        with ThreadPoolExecutor(1) as thread:
            theirs = thread.submit(self.engine.connect)
            self.addCleanup(theirs.result().close)
            thread.submit(add, theirs.result(), "theirs").result()
            with self.job(self.engine), self.assertRaisesRegex(RuntimeError, "began outside"):
                add(theirs.result(), "never")
            theirs.result().commit()
        self.assert_rows("theirs")

    def test_the_first_block_notices_the_callers_transaction_beside_other_threads(self):
        with ThreadPoolExecutor(1) as thread, Session(self.engine) as session:
            thread.submit(int).result()
            add(session, "a")
            with self.assertRaisesRegex(RuntimeError, "inside an open transaction"), self.job(self.engine):
                self.fail("the job has started")

    def test_a_thread_can_enter_beside_an_open_transaction_of_the_job(self):
        def work(lease):
            with fenced(lease, self.engine, "entries"), self.engine.begin() as db:
                add(db, "b")

        with self.job(self.engine) as lease, self.engine.begin() as db, ThreadPoolExecutor(1) as thread:
            add(db, "a")
            thread.submit(work, lease).result()
        self.assert_rows("a b")

    def test_a_new_connection_is_fenced_after_a_disconnect_and_after_dispose(self):
        with self.refused_job(self.engine) as lease, self.engine.connect() as db:
            add(db, "undone")
            number = db.scalar(text("SELECT pg_backend_pid()" if POSTGRES else "SELECT connection_id()"))
            administer(f"SELECT pg_terminate_backend({number}, 60000)" if POSTGRES else f"KILL {number}")
            with self.assertRaises(sqlalchemy.exc.DBAPIError):
                add(db, "undone")
            db.rollback()
            self.engine.dispose()
            add(db, "a")
            db.commit()
            take_over(lease)
            add(db, "late")
        self.assert_rows("a")

    def test_two_phase_transactions_are_refused(self):
        with self.job(self.engine), self.engine.connect() as db, self.assertRaisesRegex(RuntimeError, "can't fence"):
            db.begin_twophase()

    def test_a_forgotten_connection_returns_to_the_pool(self):
        gc.disable()
        self.addCleanup(gc.enable)
        with self.job(self.engine):
            self.engine.raw_connection().cursor().execute(INSERT, ["undone"])
            self.assertEqual(self.engine.pool.checkedout(), 0)

    def test_a_forked_child_is_refused_and_leaves_the_transaction_alone(self):
        with self.job(self.engine), self.engine.begin() as db:
            add(db, "a")
            self.assertTrue(self.in_child(lambda: add(db, "child")))
            add(db, "b")
        self.assert_rows("a b")

    @only_mysql
    def test_the_guard_is_called_again_after_a_procedure_has_committed(self):
        administer("DROP PROCEDURE IF EXISTS finish", "CREATE PROCEDURE finish() COMMIT")
        with self.refused_job(self.engine) as lease, self.engine.begin() as db:
            add(db, "a")
            db.execute(text("CALL finish()"))
            take_over(lease)
            add(db, "late")
        self.assert_rows("a")

    @only_mysql
    def test_the_guard_is_called_again_after_a_deadlock(self):
        lock = "SELECT id FROM entries WHERE id = {} FOR UPDATE"
        administer("INSERT INTO entries VALUES (1, 'a', 0), (2, 'b', 0)")
        with self.refused_job(self.engine) as lease, self.engine.begin() as db:
            db.execute(text(lock.format(1)))
            with admin.connect() as other, ThreadPoolExecutor(1) as thread:
                other.execute(insert(Entry), [{"label": "undone", "token": 0}] * 500)  # InnoDB rolls back the smaller transaction
                other.execute(text(lock.format(2)))
                thread.submit(other.execute, text(lock.format(1)))
                with self.assertRaisesRegex(sqlalchemy.exc.OperationalError, "Deadlock"):
                    db.execute(text(lock.format(2)))
            take_over(lease)
            add(db, "late")
        self.assert_rows("a b")

    def test_refusal_knows_the_drivers_error(self):
        administer(GUARD.format(10))
        with self.assertRaises(sqlalchemy.exc.DBAPIError) as caught, self.engine.begin() as db, db.begin_nested():
            db.execute(text(GUARD.format(9)))
        self.assertIsInstance(refusal(caught.exception), StaleToken)
        self.assertIsInstance(refusal(caught.exception.orig), StaleToken)

    def test_the_jobs_own_call_with_another_token_ends_no_lease(self):
        with self.job(self.engine) as lease:
            administer(GUARD.format(1000).replace("entries", "reports"))
            with self.assertRaises(StaleToken), self.engine.begin() as db:
                db.execute(text(GUARD.format(999).replace("entries", "reports")))
            lease.check()

    def test_many_resources(self):
        resources = [f"tenants/{number}" for number in range(101)]
        with self.assertRaises(StaleToken), Lease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, *resources), self.engine.begin() as db:
            administer(GUARD.format(lease.token + 1).replace("entries", max(resources)))
            add(db, "late")
        self.assert_rows("")


class AsyncTest(Base, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.engine = create_async_engine(url(JOB, os.environ["PYTHON_ASYNC_DRIVER"]), pool_size=2, max_overflow=0, pool_timeout=600)
        self.addAsyncCleanup(self.engine.dispose)

    async def asyncTearDown(self):
        await sync_to_async(connections.close_all)()

    async def write(self, label):
        async with AsyncSession(self.engine) as session, session.begin():
            session.add(Entry(label=label, token=0))

    async def test_gathered_tasks_that_queue_are_fenced_and_the_lease_reports_the_stale_token(self):
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"):
                await asyncio.gather(*(self.write("a") for _ in range(5)))
                take_over(lease)
                await asyncio.gather(*(self.write("late") for _ in range(5)), return_exceptions=True)
        self.assert_rows("a a a a a")

    async def test_streamed_results(self):
        async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"), self.engine.begin() as db:
            await db.execute(insert(Entry), [{"label": label, "token": 0} for label in "ab"])
            rows = await db.stream_scalars(select(Entry.label).order_by(Entry.id))
            self.assertEqual([label async for label in rows], ["a", "b"])

    async def test_a_transaction_is_guarded_once(self):
        async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"):
            with mock.patch.object(Guard, "call", autospec=True, side_effect=Guard.call) as call:
                async with self.engine.begin() as db:
                    await add(db, "a")
                    await db.execute(select(Entry))
                    await add(db, "b")
        self.assertEqual(call.call_count, 1)
        self.assert_rows("a b")

    async def test_rollback_as_text_undoes_all_statements_since_begin(self):
        autocommit = self.engine.execution_options(isolation_level="AUTOCOMMIT")
        async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"), autocommit.connect() as db:
            await db.execute(text("BEGIN"))
            await add(db, "undone")
            await add(db, "undone")
            await db.execute(text("ROLLBACK"))
        self.assert_rows("")

    @unittest.skipIf(os.environ["PYTHON_ASYNC_DRIVER"] == "asyncpg", "its connection can't be watched")
    async def test_a_transaction_that_the_driver_begins_after_its_commit_is_guarded(self):
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"), self.engine.begin() as db:
                await add(db, "a")
                driver = (await db.get_raw_connection()).driver_connection
                await driver.commit()
                take_over(lease)
                async with driver.cursor() as cursor:
                    await cursor.execute(INSERT, ["raw"])
                await add(db, "late")
        self.assert_rows("a")

    async def test_a_cancelled_transaction_writes_nothing(self):
        async def stall():
            async with self.engine.begin() as db:
                await add(db, "undone")
                written.set()
                await asyncio.Event().wait()

        written = asyncio.Event()
        async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"):
            task = asyncio.create_task(stall())
            await written.wait()
            task.cancel()
            await asyncio.wait([task])
            await self.write("a")
        self.assert_rows("a")

    async def test_a_transaction_that_is_left_open_cannot_commit(self):
        async with AsyncLease("payroll", ttl=TTL) as lease, AsyncSession(self.engine) as session:
            async with fenced(lease, self.engine, "entries"):
                await add(session, "late")
            administer(f"SELECT token FROM fencepost{'.' if POSTGRES else '_'}watermarks FOR UPDATE NOWAIT")
            with self.assertRaisesRegex(RuntimeError, "has ended"):
                await session.commit()
        self.assert_rows("")

    async def test_changes_that_a_session_has_not_sent_cannot_commit_after_the_block(self):
        with self.assertRaisesRegex(RuntimeError, "has ended"):
            async with AsyncLease("payroll", ttl=TTL) as lease, AsyncSession(self.engine) as session, session.begin(), fenced(lease, self.engine, "entries"):
                session.add(Entry(label="late", token=0))
        self.assert_rows("")

    async def test_an_async_engine_needs_async_with(self):
        with self.assertRaisesRegex(TypeError, "async with"), fenced(AsyncLease("payroll"), self.engine):
            pass

    async def test_a_blocking_engine_in_to_thread(self):
        def write(label):
            with engine.begin() as db:
                add(db, label)

        engine = sqlalchemy.create_engine(url(JOB, DRIVER))
        self.addCleanup(engine.dispose)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                await asyncio.to_thread(write, "a")
                take_over(lease)
                await asyncio.to_thread(write, "late")
        self.assert_rows("a")

    async def test_djangos_async_calls_share_their_thread_with_unrelated_requests(self):
        create = sync_to_async(entries.create)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, connection, "entries"):
                await asyncio.gather(entries.acreate(label="a", token=0), create(label="a", token=0))
                take_over(lease)
                await contextvars.Context().run(asyncio.create_task, entries.acreate(label="unrelated", token=0))
                await entries.acreate(label="late", token=0)
        await create(label="after", token=0)
        self.assert_rows("a a unrelated after")


class DjangoTest(Base):
    def setUp(self):
        super().setUp()
        self.addCleanup(connection.close)

    def test_bulk_writes_and_executemany(self):
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            entries.bulk_create([entries.model(label="a", token=0)] * 2)
            cursor.executemany(INSERT, [["b"], ["c"]])
            self.assertEqual(entries.filter(label="a").update(token=1), 2)
            take_over(lease)
            cursor.executemany(INSERT, [["late"], ["late"]])
        self.assert_rows("a a b c")

    def test_a_cursor_from_before_the_block(self):
        with connection.cursor() as cursor:
            with self.refused_job("default") as lease:
                take_over(lease)
                cursor.execute(INSERT, ["late"])
            cursor.execute(INSERT, ["after"])
        self.assert_rows("after")

    def test_on_commit_runs_fenced_and_never_for_a_refused_commit(self):
        with self.refused_job(connection) as lease:
            with transaction.atomic():
                transaction.on_commit(lambda: entries.create(label="a", token=0))
            with transaction.atomic():
                entries.create(label="late", token=0)
                transaction.on_commit(self.fail)
                take_over(lease)
        with transaction.atomic():
            entries.create(label="after", token=0)
        self.assert_rows("a after")

    def test_on_commit_never_runs_if_the_lease_has_ended_before_the_commit(self):
        with self.assertRaises(LeaseLost), self.job(connection) as lease, transaction.atomic():
            entries.create(label="late", token=0)
            transaction.on_commit(self.fail)
            lease._grant.lose("its time is up")
        with transaction.atomic():
            entries.create(label="after", token=0)
        self.assert_rows("after")

    def test_iterator_goes_on_between_writes(self):
        with self.job(connection):
            for label in "abc":
                entries.create(label=label, token=0)
            for block in contextlib.nullcontext, transaction.atomic:
                with block():
                    for entry in entries.order_by("id").iterator(chunk_size=1):
                        entry.label += "!"
                        entry.save()
        self.assert_rows("a!! b!! c!!")

    @only_postgres
    def test_copy(self):
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            copy_in(cursor, "a")
            self.assert_rows("a")
            take_over(lease)
            copy_in(cursor, "late")
        self.assert_rows("a")

    def test_callproc(self):
        body = "INSERT INTO entries (label, token) VALUES ('called', 0)"
        if POSTGRES:
            administer(f"CREATE OR REPLACE FUNCTION note() RETURNS void LANGUAGE sql AS $${body}$$")
        else:
            administer("DROP PROCEDURE IF EXISTS note", f"CREATE PROCEDURE note() {body}")
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            cursor.callproc("note")
            take_over(lease)
            cursor.callproc("note")
        self.assert_rows("called")

    def test_a_new_connection_is_fenced(self):
        with self.refused_job(connection) as lease:
            connection.close()
            entries.create(label="a", token=0)
            connection.close()
            take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_manual_transactions(self):
        transaction.set_autocommit(False)
        entries.create(label="a", token=0)
        with self.assertRaisesRegex(RuntimeError, "inside an open transaction"), self.job(connection):
            self.fail("the job has started")
        transaction.commit()
        with self.refused_job(connection) as lease:
            entries.create(label="b", token=0)
            transaction.commit()
            take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a b")

    @only_mysql
    def test_switching_autocommit_on_ends_the_guarded_transaction(self):
        with self.refused_job(connection) as lease:
            transaction.set_autocommit(False)
            entries.create(label="a", token=0)
            transaction.set_autocommit(True)
            take_over(lease)
            with transaction.atomic():
                entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_a_commit_through_the_driver_leaves_nothing_unfenced(self):
        with self.refused_job(connection) as lease, transaction.atomic():
            entries.create(label="a", token=0)
            connection.connection.commit()
            take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a")

    @unittest.skipIf(DRIVER == "psycopg2", "its connection can't be watched")
    def test_a_transaction_that_the_driver_begins_after_its_commit_is_guarded(self):
        with self.refused_job(connection) as lease, transaction.atomic():
            entries.create(label="a", token=0)
            connection.connection.commit()
            take_over(lease)
            connection.connection.cursor().execute(INSERT, ["raw"])
            entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_a_test_case_is_told_which_class_works(self):
        def run(base):
            class JobTest(base):
                def test_job(_):
                    with self.job(connection):
                        entries.create(label="a", token=0)
                    self.assertEqual(entries.count(), 1)

            result = unittest.TestResult()
            JobTest.setUpClass()  # a suite would also run this module's cleanups
            JobTest("test_job")(result)
            JobTest.tearDownClass()
            JobTest.doClassCleanups()
            return "".join(report for _, report in result.errors + result.failures)

        self.assertIn("use TransactionTestCase", run(django.test.TestCase))
        self.assertEqual(run(django.test.TransactionTestCase), "")

    def test_an_old_release_is_refused_and_an_unknown_one_warns(self):
        for orm, database in (django, connection), (sqlalchemy, admin):
            with mock.patch.object(orm, "__version__", "1.4.0"), self.assertRaisesRegex(RuntimeError, "doesn't support"), self.job(database):
                self.fail("the job has started")
            with mock.patch.object(orm, "__version__", "99.0a1"), self.assertWarnsRegex(RuntimeWarning, "99.0a1"), self.job(database):
                pass

    def test_a_release_without_a_hooked_method_is_refused(self):
        for database, adapter, kind, name in (
            (connection, "fencepost._sql.django", BaseDatabaseWrapper, "_rollback"),
            (admin, "fencepost._sql.sqlalchemy", sqlalchemy.pool._ConnectionFairy, "__getattr__"),
        ):
            importlib.import_module(adapter)
            self.addCleanup(sys.modules.update, {adapter: sys.modules.pop(adapter)})
            methods = dict(vars(kind))
            with mock.patch.object(kind, name):
                delattr(kind, name)
                with self.assertRaisesRegex(RuntimeError, f"doesn't support.*{name}"), self.job(database):
                    self.fail("the job has started")
            self.assertEqual(dict(vars(kind)), methods)

    def test_get_or_create_survives_a_duplicate_in_a_savepoint(self):
        with self.job(connection), transaction.atomic():
            first = entries.create(label="a", token=0)
            with self.assertRaises(DatabaseError), transaction.atomic():
                entries.create(id=first.id, label="twice", token=0)
            entries.get_or_create(label="b", token=0)
        self.assert_rows("a b")

    def test_the_query_log_and_execute_wrappers_see_only_the_jobs_queries(self):
        def note(execute, sql, *arguments):
            seen.append(sql)
            return execute(sql, *arguments)

        seen = []
        connection.force_debug_cursor = True
        self.addCleanup(setattr, connection, "force_debug_cursor", False)
        with self.job(connection), connection.execute_wrapper(note):
            entries.create(label="a", token=0)
        self.assertEqual([sql.split()[0] for sql in seen], ["INSERT"])
        self.assertIn("'a'", connection.queries[-1]["sql"])

    def test_what_cannot_be_fenced_names_the_way_out(self):
        sql = "VACUUM entries" if POSTGRES else "TRUNCATE entries"
        with self.job(connection), connection.cursor() as cursor:
            with self.assertRaisesRegex(RuntimeError, "unfenced"):
                cursor.execute(sql)
            with unfenced():
                cursor.execute(sql)

    def test_a_forked_child_is_refused(self):
        with self.job(connection):
            self.assertTrue(self.in_child(lambda: entries.create(label="child", token=0)))
            entries.create(label="a", token=0)
        self.assert_rows("a")

    def test_refusal_knows_the_drivers_error(self):
        administer(GUARD.format(10))
        with self.assertRaises(DatabaseError) as caught, transaction.atomic(), transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(GUARD.format(9))
        self.assertIsInstance(refusal(caught.exception), StaleToken)

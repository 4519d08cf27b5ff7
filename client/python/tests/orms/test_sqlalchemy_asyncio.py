"""fenced with SQLAlchemy and asyncio."""

import asyncio
import unittest
from unittest import mock

import sqlalchemy
from sqlalchemy import insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from fencepost import AsyncLease, StaleToken, fenced
from fencepost._sql.guard import Guard

from ..servers import need
from .case import INSERT, TTL, DatabaseTest, Entry, add
from .databases import on_each_database, only, only_postgres


@on_each_database
class AsyncSQLAlchemyTest(DatabaseTest, unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        need(cls.database.async_driver)
        super().setUpClass()

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.engine = create_async_engine(self.database.url(self.database.async_driver), pool_size=2, max_overflow=0, pool_timeout=600)
        self.addAsyncCleanup(self.engine.dispose)

    async def write(self, label):
        async with AsyncSession(self.engine) as session, session.begin():
            session.add(Entry(label=label, token=0))

    async def test_gathered_tasks_that_queue_are_fenced_and_the_lease_reports_the_stale_token(self):
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"):
                await asyncio.gather(*(self.write("a") for _ in range(5)))
                self.take_over(lease)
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

    @only(lambda database: database.async_driver != "asyncpg")  # its connection can't be watched
    async def test_a_transaction_that_the_driver_begins_after_its_commit_is_guarded(self):
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, self.engine, "entries"), self.engine.begin() as db:
                await add(db, "a")
                driver = (await db.get_raw_connection()).driver_connection
                await driver.commit()
                self.take_over(lease)
                async with driver.cursor() as cursor:
                    await cursor.execute(INSERT, ["raw"])
                await add(db, "late")
        self.assert_rows("a")

    @only_postgres
    async def test_a_lock_that_comes_first_is_refused_or_sees_current_data(self):
        engine = self.engine.execution_options(isolation_level="REPEATABLE READ")
        lock = text("LOCK entries IN ACCESS SHARE MODE")
        async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
            async with engine.connect() as db:
                with self.assertRaisesRegex(RuntimeError, "Use READ COMMITTED"):
                    await db.execute(lock)
            async with engine.execution_options(postgresql_readonly=True).begin() as db:
                await db.execute(lock)
                self.administer(INSERT % "'new'")
                self.assertEqual(await db.scalar(select(Entry.label)), "new")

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
            self.administer(f"SELECT token FROM fencepost{'.' if self.database.postgres else '_'}watermarks FOR UPDATE NOWAIT")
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

        engine = sqlalchemy.create_engine(self.url)
        self.addCleanup(engine.dispose)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                await asyncio.to_thread(write, "a")
                self.take_over(lease)
                await asyncio.to_thread(write, "late")
        self.assert_rows("a")

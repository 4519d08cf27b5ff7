"""Statements that overlap on one connection: those of several tasks or threads, and those of a pipeline."""

import asyncio
import contextlib
import contextvars
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
from sqlalchemy.ext.asyncio import AsyncConnection, create_async_engine

from fencepost import Lease, StaleToken, fenced

from .case import INSERT, TTL, DatabaseTest, add
from .databases import on_each_database, only, only_postgres


@on_each_database
class OverlapTest(DatabaseTest):
    def run_in_autocommit(self, job: Callable[[AsyncConnection, Lease], Awaitable[None]]) -> None:
        """The job must end with a refusal."""

        async def main(lease: Lease) -> None:
            engine = create_async_engine(self.database.url(self.database.async_driver), isolation_level="AUTOCOMMIT")
            try:
                async with fenced(lease, engine, "entries"), engine.connect() as db:
                    await job(db, lease)
            finally:
                await engine.dispose()

        with self.assertRaises(StaleToken), Lease("payroll", ttl=TTL) as lease:
            asyncio.run(main(lease))

    def test_tasks_take_turns_in_autocommit(self) -> None:
        async def job(db: AsyncConnection, lease: Lease) -> None:
            results = await asyncio.gather(add(db, "a"), add(db, None), add(db, "b"), db.rollback(), return_exceptions=True)
            self.take_over(lease)
            results += await asyncio.gather(add(db, "late"), add(db, "late"), return_exceptions=True)
            errors.extend(type(result).__name__ for result in results if isinstance(result, Exception))

        errors: list[str] = []
        self.run_in_autocommit(job)
        self.assertEqual(errors, ["IntegrityError", "StaleToken", "StaleToken"])
        self.assert_rows("a b")

    @only_postgres  # MySQL's drivers are not thread-safe
    def test_threads_take_turns_in_autocommit(self) -> None:
        def transaction_id() -> int:
            with db.cursor() as cursor:
                cursor.execute("SELECT txid_current() WHERE current_setting('idle_in_transaction_session_timeout') <> '0'")  # the guard sets that
                return cursor.fetchone()[0]

        engine = self.new_engine(isolation_level="AUTOCOMMIT")
        with self.job(engine), contextlib.closing(engine.raw_connection()) as db, ThreadPoolExecutor(4) as threads:
            futures = [threads.submit(contextvars.copy_context().run, transaction_id) for _ in range(40)]
        self.assertEqual(len({future.result() for future in futures}), 40)

    @only(lambda database: database.async_driver == "psycopg")
    def test_a_pipeline_with_asyncio(self) -> None:
        async def job(db: AsyncConnection, lease: Lease) -> None:
            proxy = await db.get_raw_connection()
            async with proxy.driver_connection.pipeline():
                await db.exec_driver_sql(INSERT, ("a",))
                self.take_over(lease)
                await db.exec_driver_sql(INSERT, ("late",))

        self.run_in_autocommit(job)
        self.assert_rows("a")

    @only(lambda database: database.driver == "psycopg")
    def test_pipelines_in_transactions(self) -> None:
        engine = self.new_engine()
        with self.refused_job(engine) as lease, contextlib.closing(engine.raw_connection()) as db:
            db.execute(INSERT, ["a"])
            db.execute("SAVEPOINT batch")
            with self.assertRaises(psycopg.IntegrityError), db.pipeline():
                for label in "undone", None, "never":
                    db.execute(INSERT, [label])
            db.execute("ROLLBACK TO batch")
            with db.pipeline():
                db.execute(INSERT, ["b"])
                db.execute("COMMIT")
                self.take_over(lease)
                db.execute(INSERT, ["late"])
            db.commit()
        self.assert_rows("a b")

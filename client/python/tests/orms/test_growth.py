"""Nothing stays of a fenced block, but enough to refuse its late work."""

import asyncio
import contextvars
import gc
from collections.abc import Callable

from django.db import connection
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

from fencepost import AsyncLease, LeaseLost, StaleToken, fenced, unfenced

from ..growth import ROUNDS, WARM_UP, Data, assert_no_growth, live_objects, request
from ..servers import need
from . import django_project
from .case import TTL, DatabaseTest, Entry, add
from .databases import DATABASES
from .django_project import entries


class GrowthTest(DatabaseTest):
    database = DATABASES[0]

    def check(self, database: object, write: Callable[[str], object]) -> None:
        """Each run begins in the context that the one before has passed on."""

        def run() -> tuple[contextvars.Context, contextvars.Context]:
            with unfenced(), self.job(database) as lease:
                request.set(Data(lease))
                write("a")
                return contextvars.copy_context(), contextvars.copy_context()

        inside, following = contextvars.Context().run(run)
        before = live_objects()
        for _ in range(ROUNDS):
            inside, following = following.run(run)
        asyncio.run(assert_no_growth(before))

        inside.run(request.set, None)
        del following
        gc.collect()
        self.assertRaisesRegex(LeaseLost, r"lease payroll \(token \d+\) is not held: it was released", inside.run, write, "late")
        self.assert_rows(" ".join(["a"] * (ROUNDS + 1)))

    def test_sqlalchemy_with_one_session_for_all_runs(self) -> None:
        engine = self.new_engine()
        with Session(engine) as session:

            def write(label: str) -> None:
                session.add(Entry(label=label, token=0))
                session.commit()

            self.check(engine, write)

    def test_django(self) -> None:
        django_project.use(self.database)
        self.addCleanup(connection.close)
        self.check(connection, lambda label: entries.create(label=label, token=0))

    def test_all_threads(self) -> None:
        engine = self.new_engine()
        for number in range(WARM_UP + ROUNDS):
            if number == WARM_UP:
                before = live_objects()
            with self.job(engine, all_threads=True), engine.begin() as db:
                add(db, "a")
        asyncio.run(assert_no_growth(before))

    def test_a_late_task_gets_the_stale_token_after_a_collection(self) -> None:
        need(self.database.async_driver)
        engine = create_async_engine(self.database.url(self.database.async_driver))

        async def write(turn: asyncio.Event) -> None:
            await turn.wait()
            async with engine.begin() as db:
                await add(db, "late")

        async def job(turn: asyncio.Event, tasks: list[asyncio.Task[None]]) -> None:
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                tasks.append(asyncio.create_task(write(turn)))
                self.take_over(lease)
                async with engine.begin() as db:
                    await add(db, "refused")

        async def main() -> None:
            turn = asyncio.Event()
            tasks: list[asyncio.Task[None]] = []
            with self.assertRaises(StaleToken):
                await asyncio.create_task(job(turn, tasks))
            gc.collect()
            turn.set()
            with self.assertRaises(StaleToken):
                await tasks[0]
            await engine.dispose()

        asyncio.run(main())
        self.assert_rows("")

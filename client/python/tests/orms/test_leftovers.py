"""Nothing of a job reaches its connection's next user, however the job ends."""

import asyncio
import contextlib
import contextvars
import gc
import os
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any
from unittest import mock

from django.db import OperationalError, connection
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

from fencepost import AsyncLease, Lease, LeaseLost, _sql, fenced

from ..servers import eventually
from .case import INSERT, TTL, DatabaseTest, add
from .databases import on_each_database, only
from .operations import outcome
from .programs import PROGRAMS, Django, Program

ADAPTER = os.path.dirname(_sql.__file__)
MAX_POINTS = 2000


class TimeLimit(Exception):
    """Like Celery's, it is no BaseException."""


class EachPoint:
    """Raises as a signal handler would: where the adapter calls a function or gets its result, or where PyMySQL begins to wait."""

    def __init__(self) -> None:
        self.done: set[object] = set()
        self.fired = False

    def run(self, work: Callable[[], object]) -> bool:
        """Picks a point that no earlier run has picked. Returns whether the work has raised."""
        self.fired = False
        try:
            sys.setprofile(self._notice)
            work()
        except TimeLimit:
            return True
        finally:
            sys.setprofile(None)
        return False

    def _notice(self, frame: FrameType, event: str, _: object) -> None:
        if event not in ("call", "return") or frame.f_code.co_flags & 0x20:  # a generator may be closing, which ignores exceptions
            return
        if frame.f_code.co_name in ("__del__", "remove") or frame.f_code is fenced.__exit__.__code__:
            return
        if not frame.f_back.f_code.co_filename.startswith(ADAPTER) and frame.f_code.co_name != "_read_query_result":
            return
        point: list[object] = [event, frame.f_code]
        while frame := frame.f_back:
            if frame.f_code.co_filename.startswith(ADAPTER):
                point.append((frame.f_code, frame.f_lineno))
        if tuple(point) not in self.done:
            self.done.add(tuple(point))
            self.fired = True
            raise TimeLimit


@on_each_database
class LeftoversTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.set_tenant = "SET search_path = tenant, public" if self.database.postgres else "SET @tenant = 'tenant'"
        self.get_tenant = "SHOW search_path" if self.database.postgres else "SELECT @tenant"
        self.clean_up = "RESET search_path" if self.database.postgres else "SET @tenant = NULL"

    def start(self, kind: type[Program]) -> Program:
        program = kind(self.database)
        self.addCleanup(program.close)
        return program

    def assert_discards(self, program: Program, lose: Callable[[Lease], object]) -> None:
        def job() -> None:
            program.ask(self.set_tenant)
            sessions.append(program.session_id())
            try:
                lose(lease)
                program.ask(INSERT % "'late'")
            finally:
                program.ask(self.clean_up)

        sessions: list[int] = []
        self.forget_watermarks()
        with self.assertRaises(LeaseLost), Lease("payroll", ttl=TTL) as lease:
            program.run(job, lease)
        self.wait_until_gone(sessions[0])
        self.assertNotIn("tenant", str(program.run(lambda: program.ask(self.get_tenant))))

    def test_a_refused_jobs_connection_is_closed(self) -> None:
        for kind in PROGRAMS:
            with self.subTest(kind.__name__):
                program = self.start(kind)
                self.assert_discards(program, self.take_over)
                self.assert_discards(program, lambda lease: self.server.revoke(lease.name))

    @only(lambda database: database.postgres)
    def test_a_comment_hides_no_call(self) -> None:
        create = "CREATE OR REPLACE FUNCTION set_tenant(int) RETURNS void LANGUAGE sql AS 'SET search_path = tenant, public'"
        self.clean_up = "SELECT 1"
        program = self.start(Django)
        program.run(lambda: program.ask(create))
        for comment in "/* name */ ", "-- name\n":
            self.set_tenant = comment + "SELECT set_tenant(7)"
            self.assert_discards(program, self.take_over)

    def assert_keeps(self, program: Program, lose: Callable[[Lease], object]) -> None:
        def job() -> None:
            program.ask(INSERT % "'a'")
            lose(lease)
            program.ask(INSERT % "'late'")

        self.forget_watermarks()
        session = program.run(program.session_id)
        with self.assertRaises(LeaseLost), Lease("payroll", ttl=TTL) as lease:
            program.run(job, lease)
        self.assertEqual(program.run(program.session_id), session)

    def test_a_refused_job_that_has_only_used_rows_keeps_its_connection(self) -> None:
        for kind in PROGRAMS:
            with self.subTest(kind.__name__):
                program = self.start(kind)
                self.assert_keeps(program, self.take_over)
                self.assert_keeps(program, lambda lease: self.server.revoke(lease.name))

    @only(lambda database: database.driver == "psycopg")
    def test_djangos_pool_closes_it_too(self) -> None:
        def return_it_and_lose(lease: Lease) -> None:
            connection.close()
            self.take_over(lease)

        program = self.start(Django)
        with mock.patch.dict(connection.settings_dict["OPTIONS"], pool={"min_size": 2}), contextlib.ExitStack() as stack:
            stack.callback(connection.close_pool)
            stack.callback(connection.close)
            connection.pool.open(wait=True)
            self.assert_discards(program, self.take_over)
            self.assert_discards(program, return_it_and_lose)

    def test_a_normal_end_keeps_the_connection_until_a_late_clean_up_is_refused(self) -> None:
        for kind in PROGRAMS[:2]:
            with self.subTest(kind.__name__):
                program = self.start(kind)
                with self.job(program.target):
                    session = program.session_id()
                    leftover = contextvars.copy_context()
                self.assertEqual(program.session_id(), session)
                self.assertRaises(LeaseLost, leftover.run, program.ask, self.clean_up)
                self.wait_until_gone(session)

    def test_idle_connections_are_closed_and_one_in_use_only_when_it_returns(self) -> None:
        engine = self.new_engine(pool_use_lifo=True)
        with self.refused_job(engine) as lease:
            with engine.connect() as first, engine.connect() as second, engine.connect() as third:
                sessions = {self.session_of(db) for db in (first, second, third)}
                for db in first, second, third:
                    db.execute(text(self.set_tenant))
            unrelated = contextvars.Context().run(engine.connect)
            self.take_over(lease)
            with engine.connect() as db:
                add(db, "late")
        with unrelated:
            in_use = self.session_of(unrelated)
            sessions.remove(in_use)
            for session in sessions:
                self.wait_until_gone(session)
        self.wait_until_gone(in_use)

    def test_an_async_lease_that_cancels_its_job_leaves_no_connection_of_it(self) -> None:
        async def main() -> None:
            engine = create_async_engine(self.database.url(self.database.async_driver))
            with self.assertRaises(LeaseLost):
                async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                    async with engine.connect() as first, engine.connect() as second:
                        sessions = [await db.run_sync(self.session_of) for db in (first, second)]
                        for db in first, second:
                            await db.execute(text(self.set_tenant))
                    self.take_over(lease)
                    async with engine.connect() as db:
                        await add(db, "late")
            for session in sessions:
                await asyncio.to_thread(self.wait_until_gone, session)
            await asyncio.to_thread(eventually, "the pool is whole", lambda: engine.pool.checkedout() == 0)
            await engine.dispose()

        asyncio.run(main())

    def test_a_cancelled_statement_does_not_wait_and_leaves_no_transaction(self) -> None:
        async def write(engine: Any, sql: str) -> None:
            async with engine.connect() as db:
                await db.execute(text(sql))

        async def main() -> None:
            engine = create_async_engine(self.database.url(self.database.async_driver), isolation_level="AUTOCOMMIT", pool_size=1, max_overflow=0)
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"):
                with self.admin.begin() as blocker:
                    blocker.execute(text("UPDATE entries SET token = 1"))
                    task = asyncio.create_task(write(engine, blocked))
                    await asyncio.to_thread(eventually, "it waits", lambda: blocked in self.sessions().values())
                    task.cancel()
                    await asyncio.wait([task], timeout=60)
                    self.assertTrue(task.cancelled())
                await write(engine, INSERT % "'b'")
            self.assert_rows("a b")
            await engine.dispose()

        blocked = "UPDATE entries SET token = 2"
        self.administer(INSERT % "'a'")
        asyncio.run(main())

    def assert_survives_each_point(self, program: Program, work: Callable[[], object]) -> None:
        points = EachPoint()
        self.addCleanup(gc.enable)
        gc.disable()  # an exception in a finalizer would be ignored
        for number in range(MAX_POINTS):
            self.assertEqual(points.run(work), points.fired, "the exception was swallowed")
            if not points.fired:
                break
            written = contextvars.Context().run(program.create, str(number))
            with self.admin.connect() as db:
                self.assertEqual(db.scalar(text(f"SELECT label FROM entries WHERE id = {written}")), str(number))
        self.assertFalse(points.fired)
        self.assertGreater(len(points.done), 50)

    @only(lambda database: database.dialect != "mysql")  # MariaDB has the same driver
    def test_a_signal_at_any_point_of_a_statement_leaves_no_transaction(self) -> None:
        program = self.start(Django)
        with self.job(connection):
            self.assert_survives_each_point(program, lambda: program.create("interrupted"))

    @only(lambda database: database.dialect != "mysql")
    def test_a_signal_at_any_point_of_the_block_leaves_no_transaction_or_scope(self) -> None:
        program = self.start(Django)
        with Lease("payroll", ttl=TTL) as lease:
            program.run(program.session_id, lease)
            self.assert_survives_each_point(program, lambda: program.run(list, lease))
        program.create("unfenced")

    @only(lambda database: database.driver == "pymysql")
    def test_a_signal_that_costs_the_connection_is_not_hidden_by_sqlalchemys_rollback(self) -> None:
        engine = self.new_engine(isolation_level="AUTOCOMMIT")
        with self.job(engine):
            with self.assertRaises(TimeLimit), engine.connect() as db:
                db.connection.driver_connection._read_query_result = mock.Mock(side_effect=TimeLimit)
                add(db, "never")
            with engine.connect() as db:
                add(db, "a")
        self.assert_rows("a")

    def test_a_connection_that_died_before_the_block_lets_the_job_start(self) -> None:
        for kind in PROGRAMS:
            with self.subTest(kind.__name__), Lease("payroll", ttl=TTL) as lease:
                program = self.start(kind)
                self.end_session(program.run(program.session_id))
                program.run(program.recover, lease)
                self.assertGreater(program.run(program.session_id, lease), 0)

    def test_django_reports_such_a_connection_at_the_jobs_first_query(self) -> None:
        program = self.start(Django)
        errors = []
        with Lease("payroll", ttl=TTL) as lease:
            for fence in None, lease:
                self.end_session(program.session_id())
                errors.append(program.run(lambda: outcome(program.create, "a")[:2], fence))
                program.recover()
        self.assertEqual(errors, [("error", "django.db.utils.OperationalError")] * 2)

    def test_djangos_next_run_replaces_a_connection_that_died_in_this_one(self) -> None:
        program = self.start(Django)
        with self.assertRaises(OperationalError), self.job(connection):
            self.end_session(program.session_id())
            program.create("never")
        with self.job(connection):
            program.create("a")
        self.assert_rows("a")

"""fenced in a dependency of FastAPI, which runs each step of a plain def in a new context."""

import asyncio
import contextlib
from typing import Annotated, Any

from asgiref.sync import sync_to_async
from asgiref.testing import ApplicationCommunicator
from django.db import connection
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from fencepost import AsyncLease, Lease, StaleToken, fenced, reset_fence

from ..servers import need
from . import django_project
from .case import TTL, DatabaseTest, add
from .databases import DATABASES
from .django_project import entries


def write_with_session(session, label):
    add(session, label)
    session.commit()


def write_with_django(_, label):
    with contextlib.closing(connection):
        entries.create(label=label, token=0)


async def post(app, path):
    """Returns the status."""
    request = ApplicationCommunicator(app, {"type": "http", "method": "POST", "path": path, "query_string": b"", "headers": []})
    response = await request.receive_output(timeout=600)
    await request.wait(timeout=600)
    return response["status"]


class FastAPITest(DatabaseTest):
    database = DATABASES[0]

    @classmethod
    def setUpClass(cls):
        need("fastapi")
        super().setUpClass()
        django_project.use(cls.database)

    def new_app(self, dependency, write):
        from fastapi import Depends, FastAPI, Response

        app = FastAPI(exception_handlers={StaleToken: lambda request, error: Response(status_code=409)})

        @app.post("/{label}")
        def endpoint(label: str, job: Annotated[Any, Depends(dependency)]):
            lease, session = job
            if label == "late":
                self.take_over(lease)
            write(session, label)

        return app

    def assert_refuses_the_late_write(self, dependency, write):
        app = self.new_app(dependency, write)
        self.assertEqual([asyncio.run(post(app, path)) for path in ("/a", "/b", "/late")], [200, 200, 409])
        self.assert_rows("a b")

    def assert_fences_sessions(self, engine, make_session):
        def dependency():
            with self.job(engine) as lease, make_session() as session:
                yield lease, session

        self.assert_refuses_the_late_write(dependency, write_with_session)

    def test_a_session(self):
        engine = self.new_engine()
        self.assert_fences_sessions(engine, lambda: Session(engine))

    def test_a_sessionmaker(self):
        engine = self.new_engine()
        self.assert_fences_sessions(engine, sessionmaker(engine))

    def test_a_scoped_session_that_reuses_its_session(self):
        engine = self.new_engine()
        self.assert_fences_sessions(engine, scoped_session(sessionmaker(engine), scopefunc=lambda: "the only one"))

    def test_django_behind_an_async_dependency(self):
        async def dependency():
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, connection, "entries"):
                await sync_to_async(django_project.forget_connection)()
                yield lease, None

        self.assert_refuses_the_late_write(dependency, write_with_django)

    def plain_django_dependency(self, all_threads):
        def dependency():
            with Lease("payroll", ttl=TTL) as lease, fenced(lease, connection, "entries", all_threads=all_threads):
                connection.close()
                yield lease, None

        return dependency

    def test_django_behind_a_plain_dependency_with_all_threads(self):
        self.addCleanup(reset_fence, connection)
        self.assert_refuses_the_late_write(self.plain_django_dependency(all_threads=True), write_with_django)

    def test_django_behind_a_plain_dependency_gets_a_warning(self):
        app = self.new_app(self.plain_django_dependency(all_threads=False), write_with_django)
        with self.assertWarnsRegex(RuntimeWarning, "was not fenced.*async def"):
            asyncio.run(post(app, "/a"))

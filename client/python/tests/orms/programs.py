"""One interface to Django and to both kinds of SQLAlchemy's engines. Each program has a single connection."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import sqlalchemy
from django.db import close_old_connections, connection, transaction
from sqlalchemy.ext.asyncio import create_async_engine

from fencepost import Lease, fenced

from . import django_project
from .case import Entry, add
from .databases import Database


class Program:
    """Its statements run inside the block of connected."""

    target: Any
    driver: str
    postgres: bool

    def run(self, work: Callable[[], Any], lease: Lease | None = None) -> Any:
        """With a lease, the work is fenced."""
        with fenced(lease, self.target, "entries") if lease else contextlib.nullcontext():
            return work()

    def ask(self, sql: str) -> Any:
        """Runs one statement in auto-commit mode, and returns its first value."""
        with self.connected(atomic=False):
            rows = self.sql(sql)[0]
        return rows[0][0] if rows else None

    def session_id(self) -> int:
        return self.ask("SELECT pg_backend_pid()" if self.postgres else "SELECT connection_id()")


class Django(Program):
    target = "default"

    def __init__(self, database: Database) -> None:
        django_project.use(database)
        self.driver = database.driver
        self.postgres = database.postgres

    def connected(self, atomic: bool) -> contextlib.AbstractContextManager[Any]:
        return transaction.atomic() if atomic else contextlib.nullcontext()

    def savepoint(self) -> contextlib.AbstractContextManager[Any]:
        return transaction.atomic()

    def sql(self, sql: str) -> tuple[Any, int]:
        with connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchall() if cursor.description else None, cursor.rowcount

    def cursor(self) -> Any:
        return connection.cursor().cursor

    def create(self, label: str) -> int:
        return django_project.entries.create(label=label, token=0).id

    def stream(self, expression: str) -> Iterator[Any]:
        return django_project.entries.extra(select={"value": expression}).order_by("id").values_list("value").iterator(chunk_size=2)

    def recover(self) -> None:
        close_old_connections()

    def close(self) -> None:
        connection.close()


class SQLAlchemy(Program):
    def __init__(self, database: Database) -> None:
        self.driver = database.driver
        self.postgres = database.postgres
        self.target = self.engine = sqlalchemy.create_engine(database.url(self.driver), pool_size=1, connect_args=database.options)

    @contextlib.contextmanager
    def connected(self, atomic: bool) -> Iterator[None]:
        engine = self.engine if atomic else self.engine.execution_options(isolation_level="AUTOCOMMIT")
        with engine.begin() as self.db:
            yield

    def savepoint(self) -> contextlib.AbstractContextManager[Any]:
        return self.db.begin_nested()

    def sql(self, sql: str) -> tuple[Any, int]:
        result = self.db.exec_driver_sql(sql)
        count = result.rowcount
        return result.all() if result.returns_rows else None, count

    def cursor(self) -> Any:
        return self.db.connection.cursor()

    def create(self, label: str) -> int:
        return add(self.db, label).inserted_primary_key[0]

    def stream(self, expression: str) -> Iterator[Any]:
        query = sqlalchemy.select(sqlalchemy.literal_column(expression)).select_from(Entry).order_by(Entry.id)
        with self.db.execute(query.execution_options(stream_results=self.postgres, max_row_buffer=2)) as rows:
            yield from rows

    def recover(self) -> None:
        if not self.postgres:
            self.engine.dispose()  # a connection that fails as SQLAlchemy sets its isolation level returns only with the garbage collector

    def close(self) -> None:
        self.run(self.engine.dispose)


class AsyncSQLAlchemy(SQLAlchemy):
    """It runs blocking code on an asyncio driver, as AsyncConnection does."""

    def __init__(self, database: Database) -> None:
        self.driver = "async " + database.async_driver
        self.postgres = database.postgres
        self.target = create_async_engine(database.url(database.async_driver), pool_size=1, connect_args=database.options)
        self.engine = self.target.sync_engine
        self._loop = asyncio.new_event_loop()

    def run(self, work: Callable[[], Any], lease: Lease | None = None) -> Any:
        async def main() -> Any:
            async with fenced(lease, self.target, "entries") if lease else contextlib.nullcontext():
                return await sqlalchemy.util.greenlet_spawn(work)

        return self._loop.run_until_complete(main())

    def close(self) -> None:
        super().close()
        self._loop.close()


PROGRAMS = Django, SQLAlchemy, AsyncSQLAlchemy

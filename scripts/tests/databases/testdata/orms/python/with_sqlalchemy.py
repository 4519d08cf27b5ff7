"""The runner's steps in SQLAlchemy. PYTHON_DRIVER and PYTHON_ASYNC_DRIVER name other drivers than the usual ones."""

import contextlib
import os

from fencepost import reset_fence
from sqlalchemy import BigInteger, create_engine, insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "entries"
    id: Mapped[int] = mapped_column(primary_key=True)
    label: Mapped[str]
    token: Mapped[int] = mapped_column(BigInteger)


def url(job, driver):
    backend = "postgresql" if job["dialect"] == "postgres" else "mysql"
    return f"{backend}+{driver}://{job['user']}@127.0.0.1:{job['port']}/{job['database']}"


class SQLAlchemy:
    create_engine = staticmethod(create_engine)
    drivers = "psycopg", "pymysql"
    driver_variable = "PYTHON_DRIVER"

    def __init__(self, job):
        self.postgres = job["dialect"] == "postgres"
        driver = os.environ.get(self.driver_variable) or self.drivers[0 if self.postgres else 1]
        self.database = self.create_engine(url(job, driver), pool_size=job["pool"], max_overflow=0, pool_timeout=600)
        reset_fence(self.database)  # as after an earlier job, the adapter knows the engine, and so its open transactions
        self.autocommit = self.database.execution_options(isolation_level="AUTOCOMMIT")

    def engine(self, read_only, serializable):
        options = {}
        if read_only and self.postgres:
            options["postgresql_readonly"] = True
        if serializable:
            options["isolation_level"] = "SERIALIZABLE"
        return self.database.execution_options(**options) if options else self.database

    @contextlib.contextmanager
    def transaction(self, read_only, serializable):
        with Session(self.engine(read_only, serializable)) as session, session.begin():
            if read_only and not self.postgres:
                session.execute(text("SET TRANSACTION READ ONLY"))
            yield session

    def savepoint(self, session):
        return session.begin_nested()

    def execute(self, session, statement):
        if session:
            return first_row(session.execute(statement))
        with Session(self.autocommit) as alone:
            return first_row(alone.execute(statement))

    def write(self, session, label, token):
        return self.execute(session, insert(Entry).values(label=label, token=token))

    def read(self, session):
        return self.execute(session, select(Entry).where(Entry.id == 1))

    def sql(self, session, sql):
        return self.execute(session, text(sql.replace(":", r"\:")))

    def end_task(self):
        pass

    def close(self):
        return self.database.dispose()


class AsyncSQLAlchemy(SQLAlchemy):
    create_engine = staticmethod(create_async_engine)
    drivers = "asyncpg", "aiomysql"
    driver_variable = "PYTHON_ASYNC_DRIVER"

    @contextlib.asynccontextmanager
    async def transaction(self, read_only, serializable):
        async with AsyncSession(self.engine(read_only, serializable)) as session, session.begin():
            if read_only and not self.postgres:
                await session.execute(text("SET TRANSACTION READ ONLY"))
            yield session

    async def execute(self, session, statement):
        if session:
            return first_row(await session.execute(statement))
        async with AsyncSession(self.autocommit) as alone:
            return first_row(await alone.execute(statement))


def first_row(result):
    return result.first() if getattr(result, "returns_rows", True) else None

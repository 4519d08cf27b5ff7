"""The database servers, and the drivers that the tests use with each."""

import atexit
import dataclasses
import functools
import subprocess
import sys
import tempfile

import pytest
import sqlalchemy

from ..servers import ROOT, missing

_EXIT_NOT_INSTALLED = 3
_MYSQL_FOUND_ROWS = 1 << 1
_MYSQL_MULTI_STATEMENTS = 1 << 16


@dataclasses.dataclass(frozen=True)
class Database:
    dialect: str
    driver: str
    async_driver: str

    @property
    def postgres(self):
        return self.dialect == "postgres"

    @property
    def options(self) -> dict[str, int]:
        """They let PyMySQL send several statements in one text, as mysqlclient does by default."""
        return {} if self.postgres else {"client_flag": _MYSQL_FOUND_ROWS | _MYSQL_MULTI_STATEMENTS}

    def url(self, driver):
        """Starts the server if this is its first use."""
        server = _server(self.dialect)
        if server.status == _EXIT_NOT_INSTALLED:
            missing(server.log)
        if not server.url:
            pytest.fail(f"starting {self.dialect} failed: {server.log}")
        backend = "postgresql" if self.postgres else "mysql"
        return sqlalchemy.make_url(server.url).set(drivername=f"{backend}+{driver}")


DATABASES = (
    Database("postgres", "psycopg", "asyncpg"),
    Database("postgres", "psycopg2", "psycopg"),
    Database("mariadb", "pymysql", "aiomysql"),
    Database("mysql", "pymysql", "asyncmy"),
)


class _Server:
    """Runs until this process exits. If it fails to start, url is empty, and status and log say why."""

    def __init__(self, dialect):
        with tempfile.TemporaryFile("a+") as log:
            command = [ROOT / "scripts" / "test-database.sh", dialect]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
            atexit.register(process.communicate)  # closes its stdin, and waits
            self.url = process.stdout.readline().strip()
            self.status = None if self.url else process.wait()
            log.seek(0)
            self.log = log.read().strip()


_server = functools.cache(_Server)


def on_each_database(suite):
    """Runs a class of tests as one subclass for each of DATABASES, because pytest can't parametrize a TestCase."""
    suite.__test__ = False
    for database in DATABASES:
        attributes = {"database": database, "__test__": True, "__module__": suite.__module__}
        for name, test in vars(suite).items():
            if hasattr(test, "applies_to") and not test.applies_to(database):
                attributes[name] = None
        name = f"{suite.__name__}_{database.dialect}_{database.driver}_{database.async_driver}"
        setattr(sys.modules[suite.__module__], name, type(name, (suite,), attributes))
    return suite


def only(applies_to):
    """Leaves a test out for the other databases. It is not reported as skipped, since nothing is missing."""

    def mark(test):
        test.applies_to = applies_to
        return test

    return mark


only_postgres = only(lambda database: database.postgres)
only_mysql = only(lambda database: not database.postgres)  # and MariaDB

"""A driver's connection, with the differences between drivers evened out. Nothing here is fenced."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from .refusal import causes, is_from_driver, mysql_number, sqlstate

T = TypeVar("T")

_LIBPQ_ACTIVE = 1
_LIBPQ_IN_TRANSACTION = 2, 3  # idle in a transaction, or in a failed one
_MYSQL_IN_TRANSACTION = 1  # a bit of the server's status
_MYSQL_DISCONNECTS = 1053, 1927, 2006, 2013, 2055, 4031
_POSTGRES_DISCONNECTS = "57P01", "25P03"
_WATCHABLE_DRIVERS = "MySQLdb.connections", "pymysql.connections", "aiomysql.connection", "asyncmy.connection", "psycopg"  # the modules of their connections' classes
_ENDED = "_fencepost_ended"


class Link:
    """dbapi has the blocking interface of PEP 249. driver is the same object, or the asyncio connection behind it."""

    def __init__(self, dbapi: Any, driver: Any, mysql: bool, paramstyle: str = "format") -> None:
        self.dbapi = dbapi
        self.mysql = mysql  # or MariaDB
        self.paramstyle = paramstyle
        self.driver = driver
        self.abandoned = False  # the fence has closed it, or found it dead
        self.ended_by_text = False  # the driver has missed a COMMIT or ROLLBACK, so it sends no BEGIN until its own
        self._autocommitted = False

    def run(self, sql: str, parameters: Sequence[object] = ()) -> None:
        cursor = self.dbapi.cursor()
        try:
            if parameters:
                self.complete(functools.partial(cursor.execute, sql, tuple(parameters)))
            else:
                self.complete(functools.partial(cursor.execute, sql))
        finally:
            cursor.close()

    def complete(self, send: Callable[[], T]) -> T:
        """Waits for the result of a statement, which psycopg's pipeline would only queue."""
        if not self.in_pipeline():
            return send()
        if self.dbapi is self.driver:
            with self.driver.pipeline():  # the end of a nested block synchronizes
                return send()
        block = self.driver.pipeline()
        self.dbapi.run_async(lambda _: block.__aenter__())
        with contextlib.ExitStack() as stack:
            stack.push(lambda *error: self.dbapi.run_async(lambda _: block.__aexit__(*error)))
            result = send()
        return result

    def value(self, sql: str) -> str:
        """The result of a query for one value."""
        with contextlib.closing(self.dbapi.cursor()) as cursor:
            cursor.execute(sql)
            (row,) = cursor.fetchall()
        value = next(iter(row.values())) if isinstance(row, Mapping) else row[0]  # the program chooses the type of rows
        return value.decode() if isinstance(value, bytes) else str(value)

    def dialect(self) -> str:
        if not self.mysql:
            return "postgres"
        return "mariadb" if "MariaDB" in self.value("SELECT VERSION()") else "mysql"

    def show(self, setting: str) -> str:
        """Reads a setting of PostgreSQL. Unlike a query, this takes no snapshot."""
        return self.value(f"SHOW {setting}")

    def is_psycopg2(self) -> bool:
        return not self.mysql and hasattr(self.driver, "get_transaction_status")

    def is_asyncpg(self) -> bool:
        return hasattr(self.driver, "is_in_transaction")

    def in_pipeline(self) -> bool:
        return hasattr(self.driver, "pgconn") and not self.is_closed() and bool(self.driver.pgconn.pipeline_status)

    def autocommits(self) -> bool:
        if not hasattr(self.driver, "get_autocommit"):
            return self.ended_by_text or bool(self.dbapi.autocommit)
        if not self.is_closed():  # or mysqlclient raises
            self._autocommitted = bool(self.driver.get_autocommit())
        return self._autocommitted

    def note_end_by_text(self) -> None:
        self.ended_by_text = (self.is_psycopg2() or self.is_asyncpg()) and not self.dbapi.autocommit

    def in_transaction(self) -> bool | None:
        """What the server last told the driver. None: the driver doesn't say."""
        driver = self.driver
        if self.mysql:  # aiomysql also has get_transaction_status, with other values than psycopg2's
            status = getattr(driver, "server_status", None)
            return None if status is None else bool(status & _MYSQL_IN_TRANSACTION)
        if hasattr(driver, "pgconn"):  # psycopg 3
            return driver.pgconn.transaction_status in _LIBPQ_IN_TRANSACTION
        if self.is_psycopg2():
            return driver.get_transaction_status() in _LIBPQ_IN_TRANSACTION
        if self.is_asyncpg():
            return not self.is_closed() and bool(driver.is_in_transaction())
        return None

    def watch_transaction(self) -> None:
        """Begins to watch for the end of the open transaction.

        The status can't show it: mysqlclient has none, and the next transaction looks the same."""
        if type(self.driver).__module__ not in _WATCHABLE_DRIVERS:
            return
        attributes = vars(self.driver)
        if _ENDED not in attributes:
            for name in "begin", "commit", "rollback", "autocommit":
                if callable(method := getattr(self.driver, name, None)):
                    attributes[name] = functools.partial(_note_end, attributes, method)
        attributes[_ENDED] = False

    def has_left_transaction(self) -> bool:
        """Whether the watched transaction is known to have ended."""
        return getattr(self.driver, _ENDED, False) or self.in_transaction() is False and not self._awaits_results()

    def _awaits_results(self) -> bool:
        """Until they arrive, psycopg's status hides the transaction."""
        return hasattr(self.driver, "pgconn") and self.driver.pgconn.transaction_status == _LIBPQ_ACTIVE

    def commit(self) -> None:
        """In auto-commit mode, some drivers ignore their own commit and rollback, even after a BEGIN."""
        if self.autocommits():
            self.run("COMMIT")
        else:
            self.dbapi.commit()

    def roll_back(self) -> None:
        if self.autocommits():
            self.run("ROLLBACK")
        else:
            self.dbapi.rollback()

    def roll_back_or_close(self, error: BaseException | None) -> None:
        """Leaves no transaction open, wherever the error has stopped the driver."""
        try:
            if error is not None and self.was_disconnected_by(error) and self.is_dead():
                self.abandoned = True  # the ORM closes it, and mysqlclient refuses a second close
                return
            if self.is_usable_after(error):
                self.roll_back()
                return
        except BaseException as failure:
            self._close()
            if not is_from_driver(failure) and not isinstance(failure, ConnectionError):
                raise
        self._close()

    def is_usable_after(self, error: BaseException | None) -> bool:
        """Whether the next statement would get its own answer, without waiting for an earlier one."""
        if self.is_closed() or error is not None and self.was_disconnected_by(error):
            return False
        if hasattr(self.driver, "pgconn"):
            return not self._awaits_results() or self.in_pipeline()
        if error is None or is_from_driver(error):
            return True
        if self.dbapi is not self.driver and not isinstance(error, Exception):  # a cancelled task's statement may still run
            return False
        return not self.mysql or self._echoes()

    def _echoes(self) -> bool:
        """MySQL's drivers don't notice an answer that is left unread, and take it for that of the next statement."""
        word = os.urandom(8).hex()
        with contextlib.suppress(Exception):  # an answer out of order can fail in any way
            return self.value(f"SELECT '{word}' LIMIT 1") == word
        return False

    def _close(self) -> None:
        was_closed = self.is_closed()
        self.abandoned = True
        if not was_closed:
            with contextlib.suppress(Exception):  # the first error says more
                getattr(self.dbapi, "terminate", self.dbapi.close)()

    def was_disconnected_by(self, error: BaseException) -> bool:
        if self.mysql:
            return mysql_number(error) in _MYSQL_DISCONNECTS or any(type(cause).__name__ == "InterfaceError" for cause in causes(error))
        return sqlstate(error) in _POSTGRES_DISCONNECTS or self.is_closed()

    def is_dead(self) -> bool:
        """Confirms what an error suggests. mysqlclient counts a lost connection as open."""
        if self.is_closed() or not self.mysql or self.dbapi is not self.driver:
            return self.is_closed()
        try:
            self.run("DO 0")
        except Exception as error:
            if not is_from_driver(error):
                raise
            return mysql_number(error) in _MYSQL_DISCONNECTS
        return False

    def is_closed(self) -> bool:
        if hasattr(self.driver, "is_closed"):
            return bool(self.driver.is_closed())
        return bool(getattr(self.driver, "closed", False)) or not getattr(self.driver, "open", True) or not getattr(self.driver, "connected", True)


def _note_end(attributes: dict[str, Any], method: Callable[..., object], *arguments: object, **options: object) -> object:
    attributes[_ENDED] = True
    return method(*arguments, **options)

"""A driver's connection, with the differences between drivers evened out. Nothing here is fenced."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .refusal import causes, mysql_number, sqlstate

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
        self._driver = driver
        self._autocommitted = False

    def run(self, sql: str, parameters: Sequence[object] = ()) -> None:
        cursor = self.dbapi.cursor()
        try:
            if parameters:
                cursor.execute(sql, tuple(parameters))
            else:
                cursor.execute(sql)
        finally:
            cursor.close()

    def is_mariadb(self) -> bool:
        with contextlib.closing(self.dbapi.cursor()) as cursor:
            cursor.execute("SELECT VERSION()")
            return "MariaDB" in str(cursor.fetchall())

    def show(self, setting: str) -> str:
        """Reads a setting of PostgreSQL. Unlike a query, this takes no snapshot."""
        with contextlib.closing(self.dbapi.cursor()) as cursor:
            cursor.execute(f"SHOW {setting}")
            row = cursor.fetchone()
        value = row[setting] if isinstance(row, Mapping) else row[0]  # the program chooses the type of rows
        return value.decode() if isinstance(value, bytes) else str(value)

    def autocommits(self) -> bool:
        if not hasattr(self._driver, "get_autocommit"):
            return bool(self.dbapi.autocommit)
        with contextlib.suppress(Exception):  # mysqlclient raises once it is closed
            self._autocommitted = bool(self._driver.get_autocommit())
        return self._autocommitted

    def in_transaction(self) -> bool | None:
        """What the server last told the driver. None: the driver doesn't say."""
        driver = self._driver
        if self.mysql:  # aiomysql also has get_transaction_status, with other values than psycopg2's
            status = getattr(driver, "server_status", None)
            return None if status is None else bool(status & _MYSQL_IN_TRANSACTION)
        if hasattr(driver, "pgconn"):  # psycopg 3
            return driver.pgconn.transaction_status in _LIBPQ_IN_TRANSACTION
        if hasattr(driver, "get_transaction_status"):  # psycopg2
            return driver.get_transaction_status() in _LIBPQ_IN_TRANSACTION
        if hasattr(driver, "is_in_transaction"):  # asyncpg
            return bool(driver.is_in_transaction())
        return None

    def watch_transaction(self) -> None:
        """Begins to watch for the end of the open transaction.

        The status can't show it: mysqlclient has none, and the next transaction looks the same."""
        if type(self._driver).__module__ not in _WATCHABLE_DRIVERS:
            return
        attributes = vars(self._driver)
        if _ENDED not in attributes:
            for name in "begin", "commit", "rollback", "autocommit":
                if callable(method := getattr(self._driver, name, None)):
                    attributes[name] = functools.partial(_note_end, attributes, method)
        attributes[_ENDED] = False

    def has_left_transaction(self) -> bool:
        """Whether the watched transaction is known to have ended."""
        return getattr(self._driver, _ENDED, False) or self.in_transaction() is False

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

    def was_disconnected_by(self, error: BaseException) -> bool:
        if self.mysql:
            return mysql_number(error) in _MYSQL_DISCONNECTS or any(type(cause).__name__ == "InterfaceError" for cause in causes(error))
        return sqlstate(error) in _POSTGRES_DISCONNECTS or self.is_closed()

    def is_closed(self) -> bool:
        if hasattr(self._driver, "is_closed"):
            return bool(self._driver.is_closed())
        return bool(getattr(self._driver, "closed", False))


def _note_end(attributes: dict[str, Any], method: Callable[..., object], *arguments: object, **options: object) -> object:
    attributes[_ENDED] = True
    return method(*arguments, **options)

"""A Link wraps a database driver's connection, and hides the differences between the drivers.

The fence (fence.py) uses it to send its own statements, and to ask for the connection's state. Nothing that is sent
through a Link is fenced. The drivers are told apart by their attributes: for example, only psycopg 3 has `pgconn`."""

import contextlib
import functools
import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .refusal import causes, is_from_driver, mysql_number, sqlstate

_LIBPQ_ACTIVE = 1  # libpq's transaction status while a command is in progress
_LIBPQ_IN_TRANSACTION = 2, 3  # libpq's statuses for "idle in a transaction" and "in a failed transaction"
_MYSQL_IN_TRANSACTION = 1  # a bit in the server's status flags
_MYSQL_DISCONNECTS = 1053, 1927, 2006, 2013, 2055, 4031  # the error numbers of a lost connection
_POSTGRES_DISCONNECTS = "57P01", "25P03"  # the session was terminated, or idled too long in a transaction
# The modules of the connection classes whose methods watch_transaction can wrap.
_WATCHABLE_DRIVERS = "MySQLdb.connections", "pymysql.connections", "aiomysql.connection", "asyncmy.connection", "psycopg"
_ENDED = "_fencepost_ended"  # the attribute that watch_transaction adds to the driver's connection


class Link:
    """One connection.

    dbapi has the blocking interface of PEP 249. For a blocking driver, `driver` is the same object. For an asyncio
    driver, `driver` is its own connection, and dbapi is SQLAlchemy's blocking adapter around it."""

    def __init__(self, dbapi: Any, driver: Any, mysql: bool, paramstyle: str = "format") -> None:
        self.dbapi = dbapi
        self.mysql = mysql  # True for MySQL and MariaDB, False for PostgreSQL
        self.paramstyle = paramstyle  # the driver's style of placeholders, as in PEP 249
        self.driver = driver
        self.abandoned = False  # the fence has closed the connection, or has found it dead
        # The job has sent COMMIT or ROLLBACK as SQL text, which the driver has not noticed. The driver then sends no
        # BEGIN until its own commit or rollback is called, so the connection acts as in auto-commit mode.
        self.ended_by_text = False
        self._autocommitted = False  # the last answer of get_autocommit, for use after the connection is closed

    def run(self, sql: str, parameters: Sequence[object] = ()) -> None:
        cursor = self.dbapi.cursor()
        try:
            if parameters:
                self.complete(functools.partial(cursor.execute, sql, tuple(parameters)))
            else:
                self.complete(functools.partial(cursor.execute, sql))
        finally:
            cursor.close()

    def complete[T](self, send: Callable[[], T]) -> T:
        """Calls send, and waits for its statement to finish. In psycopg's pipeline mode, send alone would only queue
        the statement."""
        if not self.in_pipeline():
            return send()
        if self.dbapi is self.driver:
            with self.driver.pipeline():  # leaving a nested pipeline block waits for the results
                return send()
        # Do the same for asyncio, where the pipeline block is an async context manager.
        block = self.driver.pipeline()
        self.dbapi.run_async(lambda _: block.__aenter__())
        with contextlib.ExitStack() as stack:
            stack.push(lambda *error: self.dbapi.run_async(lambda _: block.__aexit__(*error)))
            result = send()
        return result

    def value(self, sql: str) -> str:
        """Runs a query that returns one value, and returns that as a string."""
        with contextlib.closing(self.dbapi.cursor()) as cursor:
            cursor.execute(sql)
            (row,) = cursor.fetchall()
        # The program may have configured rows as dicts.
        value = next(iter(row.values())) if isinstance(row, Mapping) else row[0]
        return value.decode() if isinstance(value, bytes) else str(value)

    def dialect(self) -> str:
        if not self.mysql:
            return "postgres"
        return "mariadb" if "MariaDB" in self.value("SELECT VERSION()") else "mysql"

    def show(self, setting: str) -> str:
        """Returns a setting of PostgreSQL. Unlike a SELECT, SHOW doesn't make the transaction take its snapshot."""
        return self.value(f"SHOW {setting}")

    def is_psycopg2(self) -> bool:
        return not self.mysql and hasattr(self.driver, "get_transaction_status")

    def is_asyncpg(self) -> bool:
        return hasattr(self.driver, "is_in_transaction")

    def in_pipeline(self) -> bool:
        return hasattr(self.driver, "pgconn") and not self.is_closed() and bool(self.driver.pgconn.pipeline_status)

    def autocommits(self) -> bool:
        """Reports whether the connection is in auto-commit mode, or acts as if it were (see ended_by_text)."""
        if not hasattr(self.driver, "get_autocommit"):  # only MySQL's drivers have get_autocommit
            return self.ended_by_text or bool(self.dbapi.autocommit)
        if not self.is_closed():  # on a closed connection, mysqlclient would raise
            self._autocommitted = bool(self.driver.get_autocommit())
        return self._autocommitted

    def note_end_by_text(self) -> None:
        """Records that SQL text has ended the transaction. Only psycopg2 and asyncpg fail to notice that."""
        self.ended_by_text = (self.is_psycopg2() or self.is_asyncpg()) and not self.dbapi.autocommit

    def in_transaction(self) -> bool | None:
        """Reports whether a transaction is open, by the server's last status. Returns None if the driver doesn't expose
        that."""
        driver = self.driver
        if self.mysql:  # check this first: aiomysql also has get_transaction_status, with other values than psycopg2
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
        """Starts watching for the end of the open transaction, for has_left_transaction.

        It wraps the driver's methods that can end a transaction. The connection's status is not enough: mysqlclient has
        none, and with any driver, the next transaction has the same status as this one."""
        if type(self.driver).__module__ not in _WATCHABLE_DRIVERS:
            return
        attributes = vars(self.driver)
        if _ENDED not in attributes:
            for name in "begin", "commit", "rollback", "autocommit":
                if callable(method := getattr(self.driver, name, None)):
                    # An attribute of the instance hides the class's method.
                    attributes[name] = functools.partial(_note_end, attributes, method)
        attributes[_ENDED] = False

    def has_left_transaction(self) -> bool:
        """Reports whether the transaction that watch_transaction watches is known to have ended."""
        # Either a wrapped method was called, or the status shows no transaction and is up to date.
        return getattr(self.driver, _ENDED, False) or self.in_transaction() is False and not self._awaits_results()

    def _awaits_results(self) -> bool:
        """Reports whether psycopg is still waiting for results. Until they arrive, its status doesn't show whether a
        transaction is open."""
        return hasattr(self.driver, "pgconn") and self.driver.pgconn.transaction_status == _LIBPQ_ACTIVE

    def commit(self) -> None:
        """Commits. In auto-commit mode it sends COMMIT as text, because some drivers then ignore their commit and
        rollback methods, even after a BEGIN."""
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
        """Makes sure that no transaction stays open: it rolls back if the connection is still usable, and closes it
        otherwise.

        error is the exception, if any, that may have interrupted the driver in the middle of an exchange."""
        try:
            if error is not None and self.was_disconnected_by(error) and self.is_dead():
                self.abandoned = True  # leave the closing to the ORM, because mysqlclient refuses a second close
                return
            if self.is_usable_after(error):
                self.roll_back()
                return
        except BaseException as failure:
            self._close()
            # Closing the connection ends the transaction too. So raise only an unrelated exception, such as an
            # interrupt.
            if not is_from_driver(failure) and not isinstance(failure, ConnectionError):
                raise
        self._close()

    def is_usable_after(self, error: BaseException | None) -> bool:
        """Reports whether the connection can still be used after error: it is open, and no earlier statement's answer
        is outstanding."""
        if self.is_closed() or error is not None and self.was_disconnected_by(error):
            return False
        if hasattr(self.driver, "pgconn"):
            return not self._awaits_results() or self.in_pipeline()
        if error is None or is_from_driver(error):
            return True
        # With asyncio, a cancelled task's statement may still be running.
        if self.dbapi is not self.driver and not isinstance(error, Exception):
            return False
        # Another exception may have interrupted the driver. On MySQL, test whether an answer was left unread.
        return not self.mysql or self._echoes()

    def _echoes(self) -> bool:
        """Selects a random word, and reports whether that same word comes back.

        MySQL's drivers don't notice an answer that was left unread, and would take it for the answer to the next
        statement."""
        word = os.urandom(8).hex()
        with contextlib.suppress(Exception):  # reading the wrong answer can fail in any way
            return self.value(f"SELECT '{word}' LIMIT 1") == word
        return False

    def _close(self) -> None:
        was_closed = self.is_closed()
        self.abandoned = True
        if not was_closed:
            with contextlib.suppress(Exception):  # the error that led here is more useful
                getattr(self.dbapi, "terminate", self.dbapi.close)()  # SQLAlchemy's asyncio adapters may have terminate

    def was_disconnected_by(self, error: BaseException) -> bool:
        """Reports whether the error suggests that the connection is lost. is_dead can confirm that."""
        if self.mysql:
            return mysql_number(error) in _MYSQL_DISCONNECTS or any(type(cause).__name__ == "InterfaceError" for cause in causes(error))
        return sqlstate(error) in _POSTGRES_DISCONNECTS or self.is_closed()

    def is_dead(self) -> bool:
        """Reports whether the connection is really lost. With a blocking MySQL driver, it sends a statement, because
        mysqlclient counts a lost connection as open."""
        if self.is_closed() or not self.mysql or self.dbapi is not self.driver:
            return self.is_closed()
        try:
            self.run("DO 0")  # a statement that does nothing
        except Exception as error:
            if not is_from_driver(error):
                raise
            return mysql_number(error) in _MYSQL_DISCONNECTS
        return False

    def is_closed(self) -> bool:
        if hasattr(self.driver, "is_closed"):
            return bool(self.driver.is_closed())
        # The other drivers have one of the attributes closed, open and connected.
        return bool(getattr(self.driver, "closed", False)) or not getattr(self.driver, "open", True) or not getattr(self.driver, "connected", True)


def _note_end(attributes: dict[str, Any], method: Callable[..., object], *arguments: object, **options: object) -> object:
    """Wraps a method of the driver's connection for watch_transaction. attributes is the connection's __dict__."""
    attributes[_ENDED] = True
    return method(*arguments, **options)

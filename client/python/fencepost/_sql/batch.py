"""Splits an executemany in auto-commit mode into the parts that its driver would commit separately.

The fence runs each part in a guarded transaction of its own. So if a row fails, the same rows stay committed as without
the fence.

link.driver is the database driver's connection, and link.mysql is true for MySQL and MariaDB."""

import copy
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from .link import Link
from .statements import first_words


def parts(link: Link, sql: str, rows: Iterable[Any]) -> Iterator[Iterable[Any]]:
    """Yields the rows in groups, one for each transaction.

    psycopg2 commits each row separately. So do MySQL's drivers, unless they join all rows into one INSERT. For all
    these drivers, the rows are read here, outside the fence's transactions, because a lazy source of rows may run
    queries on the same connection."""
    # The other drivers send all rows as one atomic batch. An empty batch for MySQL needs no splitting either.
    if not (link.is_psycopg2() or link.mysql and rows):
        yield rows
    elif link.mysql and _joins_rows(link, sql):
        yield _read_ahead(rows)
    else:
        yield from ([row] for row in rows)


def _joins_rows(link: Link, sql: str) -> bool:
    """Reports whether the MySQL driver would send all rows in one statement. mysqlclient, PyMySQL and their forks
    decide by a regular expression."""
    package = type(link.driver).__module__.partition(".")[0]
    pattern = getattr(sys.modules.get(package + ".cursors"), "RE_INSERT_VALUES", None)
    if pattern:
        return bool(pattern.match(sql))
    # This driver has no such expression, so go by the statement's first word.
    return "".join(first_words(sql, mysql=True)).startswith(("INSERT ", "REPLACE "))


def _read_ahead(rows: Iterable[Any]) -> Iterable[Any]:
    """Reads all rows now. If the source raises, the result yields the rows before the error, and then raises it."""
    read: list[Any] = []
    try:
        read.extend(map(copy.copy, rows))  # copy, because a source may reuse one list for every row
    except Exception as error:  # noqa: BLE001 - the driver gets it after the same rows
        return _replay(read, error)
    return read


def _replay(rows: list[Any], error: Exception) -> Iterator[Any]:
    yield from rows
    raise error

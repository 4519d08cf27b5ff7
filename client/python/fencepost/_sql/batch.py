"""Divides an executemany in auto-commit mode into the parts that its driver would commit separately."""

from __future__ import annotations

import copy
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from .link import Link
from .statements import first_words


def parts(link: Link, sql: str, rows: Iterable[Any]) -> Iterator[Iterable[Any]]:
    """It reads the rows between the fence's transactions, because a lazy source may run queries on the same connection."""
    if not (link.is_psycopg2() or link.mysql and rows):  # the other drivers send one atomic batch
        yield rows
    elif link.mysql and _joins_rows(link, sql):
        yield _read_ahead(rows)
    else:
        yield from ([row] for row in rows)


def _joins_rows(link: Link, sql: str) -> bool:
    """Whether a driver for MySQL sends many rows in one statement. mysqlclient, PyMySQL and their forks decide by a pattern."""
    package = type(link.driver).__module__.partition(".")[0]
    pattern = getattr(sys.modules.get(package + ".cursors"), "RE_INSERT_VALUES", None)
    if pattern:
        return bool(pattern.match(sql))
    return "".join(first_words(sql, mysql=True)).startswith(("INSERT ", "REPLACE "))


def _read_ahead(rows: Iterable[Any]) -> Iterable[Any]:
    read: list[Any] = []
    try:
        read.extend(map(copy.copy, rows))  # a source may fill the same list for each row
    except Exception as error:  # noqa: BLE001 - the driver gets it after the same rows
        return _replay(read, error)
    return read


def _replay(rows: list[Any], error: Exception) -> Iterator[Any]:
    yield from rows
    raise error

"""Tells from SQL text whether a statement would notice the statements that the fence adds around it."""

from __future__ import annotations

import functools
import re

from .statements import first_words, mysql_words, without_comments

_MAX_CACHED_LENGTH = 4096

_NEEDS_TRANSACTION = re.compile(r"(LOCK|SAVEPOINT|RELEASE|ROLLBACK) |DECLARE .*CURSOR (FOR|WITHOUT) ")

_MAY_READ_DIAGNOSTICS = re.compile(r"WARNING|ERROR|ROW_COUNT|FOUND_ROWS", re.IGNORECASE)
_SHOW_DIAGNOSTICS = r"SHOW (COUNT \( \* \) )?(WARNINGS|ERRORS) "
_DIAGNOSTIC = r"(\b(ROW_COUNT|FOUND_ROWS) \( \)|@ @ (SESSION \. )?(WARNING|ERROR)_COUNT) "
_READS_DIAGNOSTICS = re.compile(rf"{_SHOW_DIAGNOSTICS}|[^;]*{_DIAGNOSTIC}")
_ONLY_READS_DIAGNOSTICS = re.compile(rf"({_SHOW_DIAGNOSTICS}(LIMIT [\d, ]+)?|SELECT {_DIAGNOSTIC}(AS [\w']+ )?)(; )?")

_QUERY = re.compile(r"[\s(]*(SELECT|WITH)\b", re.IGNORECASE)
_WRITES_OR_LOCKS = re.compile(r"\b(FOR|INTO|LOCK|INSERT|UPDATE|DELETE|MERGE)\b|;\s*\S", re.IGNORECASE)
_BEFORE_PARENTHESIS = re.compile(r"""(\.?\b\w+|["`])\s*\(""")
_HARMLESS = re.compile(
    "SELECT|FROM|JOIN|LATERAL|ON|USING|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|BY|HAVING|UNION|DISTINCT|WHEN|THEN|ELSE|OVER|FILTER|VALUES|LIKE|"
    "CAST|CHAR|VARCHAR|NUMERIC|DECIMAL|COUNT|SUM|MIN|MAX|AVG|ROW_NUMBER|ARRAY_AGG|COALESCE|NULLIF|GREATEST|LEAST|ABS|ROUND|"
    "LOWER|UPPER|LENGTH|CONCAT|TRIM|NOW|DATE|DATE_TRUNC|EXTRACT",
    re.IGNORECASE,
)


def fails_in_autocommit(sql: str, declares_cursor: bool) -> bool:
    """Whether PostgreSQL refuses it outside a transaction. A transaction of the fence would hide that mistake."""
    starts = first_words(sql, mysql=False)
    return len(starts) == 1 and (declares_cursor or bool(_NEEDS_TRANSACTION.match(starts[0])))


def reads_diagnostics(sql: str) -> bool:
    """Whether it asks MySQL about the previous statement."""
    return bool(_MAY_READ_DIAGNOSTICS.search(sql) and _READS_DIAGNOSTICS.match(mysql_words(sql)))


def only_reads_diagnostics(sql: str) -> bool:
    return bool(_ONLY_READS_DIAGNOSTICS.fullmatch(mysql_words(sql)))


def only_reads(sql: str, mysql: bool) -> bool:
    """Whether a rollback would undo nothing of it. In doubt, as with an unknown function, the answer is no."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _only_reads_cached(sql, mysql)
    return _only_reads(sql, mysql)


def _only_reads(sql: str, mysql: bool) -> bool:
    sql = without_comments(sql, mysql)
    if not _QUERY.match(sql) or _WRITES_OR_LOCKS.search(sql):
        return False
    return all(_HARMLESS.fullmatch(word) for word in _BEFORE_PARENTHESIS.findall(sql))


_only_reads_cached = functools.lru_cache(maxsize=1024)(_only_reads)

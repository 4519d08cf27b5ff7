"""Tells from SQL text whether a statement would notice the statements that the fence adds around it, and what it leaves behind."""

from __future__ import annotations

import functools
import re

from .statements import first_words, mysql_words

_MAX_CACHED_LENGTH = 4096

_NEEDS_TRANSACTION = re.compile(r"(LOCK|SAVEPOINT|RELEASE|ROLLBACK) |DECLARE .*CURSOR (FOR|WITHOUT) ")

_MAY_READ_DIAGNOSTICS = re.compile(r"WARNING|ERROR|ROW_COUNT|FOUND_ROWS", re.IGNORECASE)
_SHOW_DIAGNOSTICS = r"SHOW (COUNT \( \* \) )?(WARNINGS|ERRORS) "
_DIAGNOSTIC = r"(\b(ROW_COUNT|FOUND_ROWS) \( \)|@ @ (SESSION \. )?(WARNING|ERROR)_COUNT) "
_READS_DIAGNOSTICS = re.compile(rf"{_SHOW_DIAGNOSTICS}|[^;]*{_DIAGNOSTIC}")
_ONLY_READS_DIAGNOSTICS = re.compile(rf"({_SHOW_DIAGNOSTICS}(LIMIT [\d, ]+)?|SELECT {_DIAGNOSTIC}(AS [\w']+ )?)(; )?")

_QUERY = re.compile(r"[\s(]*(SELECT|WITH)\b", re.IGNORECASE)
_WRITES_OR_LOCKS = re.compile(r"\b(FOR|INTO|LOCK|INSERT|UPDATE|DELETE|MERGE)\b|;\s*\S", re.IGNORECASE)
_BEFORE_PARENTHESIS = re.compile(r"""(\.?\b\w+|["`]|\*/)\s*\(""")
_HARMLESS = re.compile(
    "SELECT|FROM|JOIN|LATERAL|ON|USING|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|BY|HAVING|UNION|DISTINCT|WHEN|THEN|ELSE|OVER|FILTER|VALUES|LIKE|"
    "CAST|CHAR|VARCHAR|NUMERIC|DECIMAL|COUNT|SUM|MIN|MAX|AVG|ROW_NUMBER|ARRAY_AGG|COALESCE|NULLIF|GREATEST|LEAST|ABS|ROUND|"
    "LOWER|UPPER|LENGTH|CONCAT|TRIM|NOW|DATE|DATE_TRUNC|EXTRACT",
    re.IGNORECASE,
)

_ON_ROWS = re.compile(
    r"(\(|COPY_\w+|SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
    r"DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) "
)
_BUILT_IN = (
    r"PG_|CURRENT_|TXID_|GEN_RANDOM_|FENCEPOST|(NEXTVAL|CURRVAL|LASTVAL|LAST_INSERT_ID|ROW_COUNT|NOW|CLOCK_TIMESTAMP|UUID|"
    r"VERSION|DATABASE|CONNECTION_ID|SLEEP|CAST|COALESCE|UNNEST|GENERATE_SERIES|SET_CONFIG)\b"
)
_ONLY_CALLS = re.compile(rf"""\s*SELECT\s+(\*\s+FROM\s+)?(?!{_BUILT_IN})[\w."`]+\s*\((?!.*\bFROM\b)""", re.DOTALL)
_SESSION_STATE = re.compile(
    r"\b(PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK)\s*\(|\bSET_CONFIG\s*\((?![^()]*,\s*TRUE\s*\))|"
    r"@\w+\s*:=|\bINTO\s+(@|TEMP(ORARY)?\s)|\bWITH\s+HOLD\b"
)


def changes_session(sql: str, mysql: bool) -> bool:
    """Whether it may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _changes_session_cached(sql, mysql)
    return _changes_session(sql, mysql)


def _changes_session(sql: str, mysql: bool) -> bool:
    text = sql.upper()
    if _SESSION_STATE.search(text) or _ONLY_CALLS.match(text):
        return True
    return not all(_ON_ROWS.match(start) or not mysql and start.startswith("SET LOCAL ") for start in first_words(sql, mysql))


def fails_in_autocommit(sql: str, declares_cursor: bool) -> bool:
    """Whether PostgreSQL refuses it outside a transaction. A transaction of the fence would hide that mistake."""
    starts = first_words(sql, mysql=False)
    return len(starts) == 1 and (declares_cursor or bool(_NEEDS_TRANSACTION.match(starts[0])))


def reads_diagnostics(sql: str) -> bool:
    """Whether it asks MySQL about the previous statement."""
    return bool(_MAY_READ_DIAGNOSTICS.search(sql) and _READS_DIAGNOSTICS.match(mysql_words(sql)))


def only_reads_diagnostics(sql: str) -> bool:
    return bool(_ONLY_READS_DIAGNOSTICS.fullmatch(mysql_words(sql)))


def only_reads(sql: str) -> bool:
    """Whether a rollback would undo nothing of it. In doubt, as with an unknown function, the answer is no."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _only_reads_cached(sql)
    return _only_reads(sql)


def _only_reads(sql: str) -> bool:
    if not _QUERY.match(sql) or _WRITES_OR_LOCKS.search(sql):
        return False
    return all(_HARMLESS.fullmatch(word) for word in _BEFORE_PARENTHESIS.findall(sql))


_only_reads_cached = functools.lru_cache(maxsize=1024)(_only_reads)
_changes_session_cached = functools.lru_cache(maxsize=1024)(_changes_session)

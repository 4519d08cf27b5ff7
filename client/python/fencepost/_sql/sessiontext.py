"""Tells from SQL text what a statement leaves in its session."""

from __future__ import annotations

import dataclasses
import functools
import re

from .statements import first_words, normalize

_MAX_CACHED_LENGTH = 4096

_ON_ROWS = re.compile(
    r"(\(|COPY_\w+|SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
    r"DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) "
)
_BUILT_IN = re.compile(
    r"SELECT|VALUES|FROM|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|UNION|CASE|WHEN|THEN|ELSE|ARRAY|ROW|CAST|COALESCE|NULLIF|GREATEST|LEAST|EXTRACT|"
    r"NEXTVAL|CURRVAL|LASTVAL|SETVAL|LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|NOW|CLOCK_TIMESTAMP|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|"
    r"UNNEST|GENERATE_SERIES|SET_CONFIG|(PG_CATALOG\.|FENCEPOST)\S*|(PG_|CURRENT_|TXID_|GEN_RANDOM_|JSONB?_|TO_JSON)\w*"
)
_SESSION_STATE = re.compile(
    r"\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \(|"
    r"@ \S+ : =|\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\bCURSOR WITH HOLD\b"
)
_LOOKALIKES = re.compile(r"SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE|REPLACE|IGNORE) INTO\b")
_QUERY = re.compile(r"[ (]*(SELECT|VALUES|WITH) ")
_NAME = re.compile(r'[^\W\d]|"')


@dataclasses.dataclass
class _Parentheses:
    query: bool = False
    table: bool = False
    call: bool = False


def changes_session(sql: str, mysql: bool) -> bool:
    """Whether it may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _changes_session_cached(sql, mysql)
    return _changes_session(sql, mysql)


def _changes_session(sql: str, mysql: bool) -> bool:
    starts = first_words(sql, mysql)
    if not all(_ON_ROWS.match(start) or not mysql and start.startswith("SET LOCAL ") for start in starts):
        return True
    upper = sql.upper()
    suspect = any(part in upper for part in ("_CONFIG", "_LOCK", "_UNLOCK", ":="))
    if not suspect and all(start.startswith(("INSERT ", "UPDATE ", "DELETE ")) for start in starts):
        return False  # a bulk write is slow to normalize
    code = normalize(sql, mysql)
    return bool(_SESSION_STATE.search(_LOOKALIKES.sub("", code))) or any(map(_calls_without_table, code.split(";")))


def _calls_without_table(statement: str) -> bool:
    """Whether a normalized statement is a query of no table that calls an unknown function."""
    if not _QUERY.match(statement):
        return False
    stack = [_Parentheses()]
    words = ["", *statement.split(), "", ""]
    for i in range(1, len(words) - 2):
        inner = stack[-1]
        if words[i] == "(":
            stack.append(_Parentheses())
        elif words[i] == ")" and len(stack) > 1:
            stack.pop()
            stack[-1].call |= inner.call and not inner.table
        elif words[i] == "SELECT":
            inner.query = True
        elif words[i] in ("INSERT", "UPDATE", "DELETE", "MERGE", "JOIN"):
            inner.table = True
        elif words[i] == "FROM":
            inner.table |= inner.query and words[i - 1] != "DISTINCT" and words[i + 1] != "DUAL" and not _is_unknown_call(words, i + 1)
        else:
            inner.call |= _is_unknown_call(words, i)
        if stack[0].table:
            return False
    return stack[0].call


def _is_unknown_call(words: list[str], i: int) -> bool:
    """After AS and ::, a type or an alias may have parentheses."""
    return words[i + 1] == "(" and words[i - 1] not in ("AS", ":") and bool(_NAME.match(words[i])) and not _BUILT_IN.fullmatch(words[i])


_changes_session_cached = functools.lru_cache(maxsize=1024)(_changes_session)

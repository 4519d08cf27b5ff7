"""Tells from SQL text what a statement leaves in its session."""

from __future__ import annotations

import functools
import re

from .statements import first_words, normalize

_MAX_CACHED_LENGTH = 4096

_ON_ROWS = re.compile(
    r"(\(|COPY_\w+|SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
    r"DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) "
)
_BUILT_IN = re.compile(
    r"SELECT|DISTINCT|VALUES|FROM|JOIN|ON|USING|WHERE|BY|LIMIT|OFFSET|UNION|EXCEPT|INTERSECT|AS|MATERIALIZED|"
    r"AND|OR|NOT|IN|ANY|ALL|EXISTS|BETWEEN|I?LIKE|CASE|WHEN|THEN|ELSE|ARRAY|ROW|INTERVAL|ZONE|VARYING|"
    r"CAST|CONVERT|COALESCE|NULLIF|IF|IFNULL|GREATEST|LEAST|COUNT|SUM|MIN|MAX|AVG|ROUND|TRUNC|FLOOR|CEIL(ING)?|ABS|MOD|POWER|RAND(OM)?|"
    r"HASHTEXT(EXTENDED)?|MD5|SHA[0-9]+|CRC32|(EN|DE)CODE|(UN)?HEX|LOWER|UPPER|(CHAR_)?LENGTH|CONCAT(_WS)?|FORMAT|"
    r"LEFT|RIGHT|SUBSTR(ING)?|[BLR]?TRIM|[LR]PAD|REPLACE|SPLIT_PART|STRING_(AGG|TO_ARRAY|TO_TABLE)|"
    r"NOW|AGE|EXTRACT|TIMEZONE|DATE(DIFF|_ADD|_SUB|_PART|_TRUNC|_FORMAT)?|TIMESTAMPDIFF|MAKE_(INTERVAL|DATE|TIME|TIMESTAMP(TZ)?)|"
    r"(CLOCK|STATEMENT|TRANSACTION|UNIX|UTC)_TIMESTAMP|TO_(CHAR|DATE|NUMBER|TIMESTAMP|REGCLASS|JSONB?)|"
    r"JSONB?_(AGG|EXTRACT|(BUILD_)?(OBJECT|ARRAY)|(EACH|ARRAY_ELEMENTS)(_TEXT)?|(TO|POPULATE)_RECORD(SET)?|TABLE)|(ROW|ARRAY)_TO_JSON|"
    r"ARRAY_(AGG|LENGTH|TO_STRING)|CARDINALITY|UNNEST|GENERATE_SERIES|NEXTVAL|CURRVAL|LASTVAL|SETVAL|GEN_RANDOM_(UUID|BYTES)|"
    r"LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|SET_CONFIG|"
    r"CURRENT_(SETTING|DATABASE|SCHEMAS?|QUERY|USER|ROLE|DATE|TIME|TIMESTAMP)|(PG_CATALOG\.|FENCEPOST)\S*|(PG_|TXID_)\w*"
)
_SESSION_STATE = re.compile(
    r"\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \(|"
    r"@ \S+ : =|\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\bCURSOR WITH HOLD\b"
)
_LOOKALIKES = re.compile(r"SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE|REPLACE|IGNORE) INTO\b")
_QUERY = re.compile(r"[ (]*(SELECT|VALUES|WITH) ")
_NAME = re.compile(r'[^\W\d]|"')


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
    words = f"; ; ; {statement} ; ;".split()
    not_tables = {"DUAL"}
    calls = in_from = False
    skip_to = 0
    for i in range(3, len(words) - 2):
        before, word, after = words[i - 1 : i + 2]
        if i < skip_to or not _NAME.match(word):
            continue
        if word in ("INSERT", "UPDATE", "DELETE", "MERGE") and before in ("(", ")"):
            return False
        if word in ("FROM", "BY") or word == "SELECT" and before != "(":
            in_from = word == "FROM" and before != "DISTINCT" and words[i - 3] != "EXTRACT"
        elif after == "AS" and words[i + 2] in ("(", "NOT", "MATERIALIZED"):
            not_tables.add(word)
        elif after == "(" and not _BUILT_IN.fullmatch(word):
            calls |= before not in ("AS", ":", ")")  # a type or an alias may have parentheses
            skip_to = _closing_parenthesis(words, i + 1)
        elif (before == "JOIN" or in_from and before in ("FROM", ",")) and word not in not_tables:
            return False
    return calls


def _closing_parenthesis(words: list[str], opening: int) -> int:
    depth = 0
    for i in range(opening, len(words)):
        depth += (words[i] == "(") - (words[i] == ")")
        if depth == 0:
            return i
    return len(words)


_changes_session_cached = functools.lru_cache(maxsize=1024)(_changes_session)

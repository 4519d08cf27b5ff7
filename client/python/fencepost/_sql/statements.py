"""Tells from SQL text what it does to the transaction. It guards against mistakes, and is no defence against hostile SQL."""

from __future__ import annotations

import enum
import functools
import re

_MAX_CACHED_LENGTH = 4096
_MAX_WORDS = 8  # of a statement, which is enough to tell its kind


class Kind(enum.Enum):
    PLAIN = enum.auto()  # stays inside the transaction
    SETTING = enum.auto()  # changes no table, and may have to precede the guard, as SET TRANSACTION does
    OPAQUE = enum.auto()  # may have ended the transaction, as a MySQL procedure can
    SAVEPOINT_END = enum.auto()
    BEGIN = enum.auto()
    COMMIT = enum.auto()
    ROLLBACK = enum.auto()
    UNFENCEABLE = enum.auto()  # would run outside the guarded transaction, or leave what follows it there


_POSTGRES_TOKEN = re.compile(
    r"""(?P<skip> \s+ | --[^\n\r]* ) | (?P<comment> /\* )
    | [eE]'(?:[^'\\]+|\\.|'')*'? | '[^']*'? | "[^"]*"? | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)
    | \w[\w$]* | .""",
    re.VERBOSE | re.DOTALL,
)
# MySQL runs the text of a comment that begins with /*! or /*M!.
_MYSQL_TOKEN = re.compile(
    r"""(?P<skip> \s+ | (?:--(?=\s|$)|\#)[^\n]* | /\*M?!\d* | /\*.*?\*/ | \*/(?!\*) )
    | '(?:[^'\\]+|\\.)*'? | "(?:[^"\\]+|\\.)*"? | `[^`]*`?
    | [\w$]+ | .""",
    re.VERBOSE | re.DOTALL,
)
_COMMENT_EDGE = re.compile(r"/\*|\*/")

# The first pattern that matches the start of a statement decides. Each word is followed by one space.
_COMMON_RULES = (
    (r"ROLLBACK ((WORK|TRANSACTION) )?TO |RELEASE ", Kind.SAVEPOINT_END),
    (r"(COMMIT|END) ((WORK|TRANSACTION) )?(AND NO CHAIN )?$", Kind.COMMIT),
    (r"(ROLLBACK|ABORT) ((WORK|TRANSACTION) )?(AND NO CHAIN )?$", Kind.ROLLBACK),
    (r"BEGIN (?!NOT )|START TRANSACTION ", Kind.BEGIN),
)
_POSTGRES_RULES = (
    *_COMMON_RULES,
    (r"(COMMIT|END|ROLLBACK|ABORT|PREPARE TRANSACTION) ", Kind.UNFENCEABLE),
    (r"(SET|RESET|SHOW) ", Kind.SETTING),
    (r"", Kind.PLAIN),
)
# Most other statements of MySQL commit implicitly, so it lists those that don't.
_MYSQL_RULES = (
    *_COMMON_RULES,
    (r"SET (PASSWORD |DEFAULT ROLE |.*\bAUTOCOMMIT\b)", Kind.UNFENCEABLE),
    (r"(CALL|EXECUTE|SET STATEMENT) ", Kind.OPAQUE),
    (r"SET [^(]*$", Kind.SETTING),
    (r"(\(|SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|DO|SET|SAVEPOINT|LOAD (DATA|XML)) ", Kind.PLAIN),
    (r"(SHOW|EXPLAIN|DESCRIBE|DESC|USE|PREPARE|DEALLOCATE|CHECKSUM|(CREATE|CREATE OR REPLACE|DROP) TEMPORARY TABLE) ", Kind.PLAIN),
    (r"", Kind.UNFENCEABLE),
)


def classify(sql: str, mysql: bool) -> Kind:
    """The kind of a text with any number of statements."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _classify_cached(sql, mysql)
    return _classify(sql, mysql)


def _classify(sql: str, mysql: bool) -> Kind:
    rules = _MYSQL_RULES if mysql else _POSTGRES_RULES
    kinds = [next(kind for pattern, kind in rules if re.match(pattern, start)) for start in _starts(sql, mysql)]
    if len(kinds) == 1:
        return kinds[0]
    if all(kind is Kind.SETTING for kind in kinds):
        return Kind.SETTING
    if all(kind in (Kind.PLAIN, Kind.SETTING, Kind.SAVEPOINT_END) for kind in kinds):
        return Kind.OPAQUE if mysql else Kind.PLAIN  # MySQL reports a later statement's deadlock only with its result
    return Kind.UNFENCEABLE


_classify_cached = functools.lru_cache(maxsize=1024)(_classify)


def _starts(sql: str, mysql: bool) -> list[str]:
    """The first words of each statement in upper case, without comments. A SET has all its words."""
    pattern = _MYSQL_TOKEN if mysql else _POSTGRES_TOKEN
    last_semicolon = sql.rfind(";")
    statements: list[list[str]] = [[]]
    position = 0
    while token := pattern.match(sql, position):
        position = token.end()
        words = statements[-1]
        if token.lastgroup == "comment":
            position = _end_of_nested_comment(sql, position)
        elif token.lastgroup == "skip":
            continue
        elif token.group() == ";":
            statements.append([])
        elif len(words) < _MAX_WORDS or words[0] == "SET":
            words.append("'" if token.group().endswith("'") else token.group().upper())
        elif position > last_semicolon:
            break
    return [" ".join(words) + " " for words in statements if words]


def _end_of_nested_comment(sql: str, position: int) -> int:
    depth = 1
    for edge in _COMMENT_EDGE.finditer(sql, position):
        depth += 1 if edge.group() == "/*" else -1
        if depth == 0:
            return edge.end()
    return len(sql)

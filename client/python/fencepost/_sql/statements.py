"""Tells from SQL text what it does to the transaction. It guards against mistakes, and is no defence against hostile SQL."""

from __future__ import annotations

import enum
import functools
import re
from collections.abc import Iterator

_MAX_CACHED_LENGTH = 4096
_MAX_WORDS = 8  # of a statement, which is enough to tell its kind


class Kind(enum.Enum):
    PLAIN = enum.auto()  # stays inside the transaction
    SETTING = enum.auto()  # changes no table, and may have to precede the guard, as SET TRANSACTION does
    OPAQUE = enum.auto()  # may have ended the transaction, as a MySQL procedure can
    AMBIGUOUS = enum.auto()  # seems to stay inside, but MySQL's sql_mode decides where its strings end
    SAVEPOINT_END = enum.auto()
    BEGIN = enum.auto()
    COMMIT = enum.auto()
    ROLLBACK = enum.auto()
    UNFENCEABLE = enum.auto()  # would run outside the guarded transaction, or leave what follows it there


class First(enum.Enum):
    """What comes first in a text for PostgreSQL: a LOCK, or a statement that takes the transaction's snapshot."""

    LOCK = enum.auto()
    SNAPSHOT = enum.auto()
    NEITHER = enum.auto()


_STAY_INSIDE = Kind.PLAIN, Kind.SETTING, Kind.SAVEPOINT_END

# PostgreSQL joins two strings if only white space and -- comments are between them, with at least one line break
# (quotecontinue in its scan.l). After E'...', a backslash then escapes a quote in the later part too.
_CONTINUATION = r"'[ \t\f\v]*(?:--[^\n\r]*)?[\n\r](?:[ \t\n\r\f\v]|--[^\n\r]*[\n\r])*'"

_POSTGRES_TOKEN = re.compile(
    rf"""(?P<skip> \s+ | --[^\n\r]* ) | (?P<comment> /\* )
    | [eE]'(?:[^'\\]+|\\.|''|{_CONTINUATION})*'? | '[^']*'? | "[^"]*"?
    | (?P<tag>\$(?![0-9])[\w\x80-\U0010ffff]*\$).*?(?:(?P=tag)|\Z)
    | [\w\x80-\U0010ffff][\w$\x80-\U0010ffff]* | .""",
    re.VERBOSE | re.DOTALL,
)
# MySQL runs the text of a comment that begins with /*! or /*M!.
_MYSQL_TOKEN = re.compile(
    r"""(?P<skip> \s+ | (?:--(?=\s|$)|\#)[^\n]* | /\*M?!\d* | /\*.*?\*/ | \*/(?!\*) )
    | '(?:[^'\\]+|\\.)*'? | "(?:[^"\\]+|\\.)*"? | `[^`]*`?
    | [\w$]+ | .""",
    re.VERBOSE | re.DOTALL,
)
_NOT_IN_NAME = re.compile(r"\W")
_COMMENT_EDGE = re.compile(r"/\*|\*/")

# The first pattern that matches the start of a statement decides. Each word is followed by one space.
_COMMON_RULES = (
    (r"ROLLBACK ((WORK|TRANSACTION) )?TO |RELEASE ", Kind.SAVEPOINT_END),
    (r"(COMMIT|END) ((WORK|TRANSACTION) )?(AND NO CHAIN )?$", Kind.COMMIT),
    (r"(ROLLBACK|ABORT) ((WORK|TRANSACTION) )?(AND NO CHAIN )?$", Kind.ROLLBACK),
    (r"BEGIN (?!NOT ATOMIC )|START TRANSACTION ", Kind.BEGIN),
)
_POSTGRES_RULES = (
    *_COMMON_RULES,
    (r"(COMMIT|END|ROLLBACK|ABORT) |PREPARE TRANSACTION (?!AS |\( )", Kind.UNFENCEABLE),
    (r"(SET|RESET|SHOW) ", Kind.SETTING),
    (r"", Kind.PLAIN),
)
# Most other statements of MySQL commit implicitly, so it lists those that don't.
# It leaves out USE, after which the connection would call the guard of another database.
_MYSQL_RULES = (
    *_COMMON_RULES,
    (r"SET (PASSWORD |DEFAULT ROLE |(.* )?(AUTOCOMMIT|'AUTOCOMMIT' (: )?=) )", Kind.UNFENCEABLE),
    (r"(CALL|\{ (\? = )?CALL|EXECUTE|SET STATEMENT) ", Kind.OPAQUE),
    (r"SET [^(]*$", Kind.SETTING),
    (r"(\(|SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|DO|SET|SAVEPOINT|LOAD (DATA|XML)) ", Kind.PLAIN),
    (r"(SHOW|EXPLAIN|DESCRIBE|DESC|PREPARE|DEALLOCATE|CHECKSUM|CREATE (OR REPLACE )?TEMPORARY TABLE|DROP TEMPORARY) ", Kind.PLAIN),
    (r"", Kind.UNFENCEABLE),
)

# This follows PlannedStmtRequiresSnapshot in PostgreSQL's pquery.c.
_TAKES_NO_SNAPSHOT = re.compile(r"(SET|RESET|SHOW|BEGIN|START|SAVEPOINT|RELEASE|ROLLBACK|LISTEN|NOTIFY|UNLISTEN|FETCH|MOVE|CHECKPOINT) ")
# It also matches transaction_read_only, and any name in quotes.
_SETS_TRANSACTION = re.compile(r"(SET|RESET) ((LOCAL|SESSION) )?(TRANSACTION|'|U & )")


def classify(sql: str, mysql: bool) -> Kind:
    """The kind of a text with any number of statements."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _classify_cached(sql, mysql)
    return _classify(sql, mysql)


def classify_batch(sql: str, mysql: bool) -> Kind:
    """The kind of a text that the driver repeats, so that its first statement also follows its last."""
    kind = classify(sql, mysql)
    if kind is Kind.OPAQUE and len(_starts(sql, mysql)) > 1:
        return classify(f"{sql}\n;{sql}", mysql)
    return kind


def lock_or_snapshot(sql: str) -> First:
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _lock_or_snapshot_cached(sql)
    return _lock_or_snapshot(sql)


def may_end_read_only(sql: str) -> bool:
    """Whether a text may make a transaction writable, as PostgreSQL allows until it has a snapshot."""
    return any(_SETS_TRANSACTION.match(start) for start in _starts(sql, mysql=False))


def first_words(sql: str, mysql: bool) -> list[str]:
    """The start of each statement in upper case. Each word is followed by one space."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _starts_cached(sql, mysql)
    return _starts(sql, mysql)


def mysql_words(sql: str) -> str:
    """All words of a text, without comments and quoted text."""
    return "".join(_word(token.group()) + " " for token in _MYSQL_TOKEN.finditer(sql) if token.lastgroup != "skip")


def without_comments(sql: str, mysql: bool) -> str:
    """It keeps them if MySQL's sql_mode decides where the strings end."""
    if mysql and "\\" in sql or not any(sign in sql for sign in ("/*", "--", "#")):
        return sql
    return "".join(_tokens(sql, mysql))


def normalize(sql: str, mysql: bool) -> str:
    """The form of a text that testdata/sql/README.md describes."""
    words = []
    for token in _tokens(sql, mysql):
        if token[0] in '"`':
            words.append('"' + _NOT_IN_NAME.sub("", token))
        elif token[-1] == "'" or token[0] == "$":
            words.append("'")
        elif token != " ":
            words.append(token)
    return " ".join(words).replace(" . ", ".").upper() + " "


def _tokens(sql: str, mysql: bool) -> Iterator[str]:
    """A comment or white space comes as one space."""
    pattern = _MYSQL_TOKEN if mysql else _POSTGRES_TOKEN
    position = 0
    while token := pattern.match(sql, position):
        position = token.end()
        if token.lastgroup == "comment":
            position = _end_of_nested_comment(sql, position)
        yield " " if token.lastgroup in ("skip", "comment") else token.group()


def _lock_or_snapshot(sql: str) -> First:
    for start in _starts(sql, mysql=False):
        if start.startswith("LOCK "):
            return First.LOCK
        if not _TAKES_NO_SNAPSHOT.match(start):
            return First.SNAPSHOT
    return First.NEITHER


def _classify(sql: str, mysql: bool) -> Kind:
    rules = _MYSQL_RULES if mysql else _POSTGRES_RULES
    kinds = [next(kind for pattern, kind in rules if re.match(pattern, start)) for start in _starts(sql, mysql)]
    kind = _combine(kinds, mysql)
    if mysql and kind in _STAY_INSIDE and ";" in sql.rstrip("; \t\r\n") and ("\\'" in sql or '\\"' in sql):
        return Kind.AMBIGUOUS
    return kind


def _combine(kinds: list[Kind], mysql: bool) -> Kind:
    if len(kinds) == 1:
        return kinds[0]
    if all(kind is Kind.SETTING for kind in kinds):
        return Kind.SETTING
    if all(kind in _STAY_INSIDE for kind in kinds[:-1]) and kinds[-1] in (*_STAY_INSIDE, Kind.OPAQUE):
        return Kind.OPAQUE if mysql else Kind.PLAIN  # MySQL reports a later statement's deadlock only with its result
    return Kind.UNFENCEABLE


_classify_cached = functools.lru_cache(maxsize=1024)(_classify)
_lock_or_snapshot_cached = functools.lru_cache(maxsize=1024)(_lock_or_snapshot)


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
            words.append(_word(token.group()))
        elif position > last_semicolon:
            break
    return [" ".join(words) + " " for words in statements if words]


_starts_cached = functools.lru_cache(maxsize=1024)(_starts)


def _word(token: str) -> str:
    """Hides quoted text from the rules, unless it may name the variable autocommit."""
    if not token.endswith(("'", '"', "`")):
        return token.upper()
    return "'AUTOCOMMIT'" if token[1:-1].upper() == "AUTOCOMMIT" else "'"


def _end_of_nested_comment(sql: str, position: int) -> int:
    depth = 1
    for edge in _COMMENT_EDGE.finditer(sql, position):
        depth += 1 if edge.group() == "/*" else -1
        if depth == 0:
            return edge.end()
    return len(sql)

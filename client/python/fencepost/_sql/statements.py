"""Classifies SQL text by what it does to the open transaction, so that the fence knows when to guard, and what to
refuse.

A "text" is what the program passes to the driver, and may hold several statements. The code splits it into tokens
(words, signs and quoted strings), and matches the first words of each statement against rules. This catches mistakes,
but is no defence against hostile SQL. testdata/sql/README.md describes the test cases, which all clients share."""

import enum
import functools
import re
from collections.abc import Iterator

_MAX_CACHED_LENGTH = 4096  # results for longer texts are not cached
_MAX_WORDS = 8  # the first words of a statement that are enough to classify it


class Kind(enum.Enum):
    """What a text does to the transaction in which it is sent."""

    PLAIN = enum.auto()  # stays inside the transaction
    SETTING = enum.auto()  # changes no table, and may have to precede the guard, as SET TRANSACTION does
    OPAQUE = enum.auto()  # may end the transaction without the fence seeing it, as a MySQL procedure can
    AMBIGUOUS = enum.auto()  # looks PLAIN, but may hide a statement: MySQL's sql_mode decides where its strings end
    SAVEPOINT_END = enum.auto()  # RELEASE or ROLLBACK TO a savepoint
    BEGIN = enum.auto()
    COMMIT = enum.auto()
    ROLLBACK = enum.auto()
    UNFENCEABLE = enum.auto()  # would run outside the guarded transaction, or make later statements do so


class First(enum.Enum):
    """Which comes first in a text for PostgreSQL: a LOCK, or a statement that takes the transaction's snapshot.

    That matters because the guard's query takes the snapshot too, which defeats a LOCK that was meant to precede it."""

    LOCK = enum.auto()
    SNAPSHOT = enum.auto()
    NEITHER = enum.auto()


_STAY_INSIDE = Kind.PLAIN, Kind.SETTING, Kind.SAVEPOINT_END  # the kinds that leave the transaction open

# PostgreSQL joins two strings if only white space and -- comments are between them, with at least one line break
# (quotecontinue in its scan.l). After E'...', a backslash then escapes a quote in the later part too.
_CONTINUATION = r"'[ \t\f\v]*(?:--[^\n\r]*)?[\n\r](?:[ \t\n\r\f\v]|--[^\n\r]*[\n\r])*'"
# One token. Line by line: white space or a comment; a quoted string or name; a dollar-quoted string; a word or any
# other character. White space is ASCII only: PostgreSQL takes any other character, such as U+00A0, for a letter.
_POSTGRES_TOKEN = re.compile(
    rf"""(?P<skip> \s+ | --[^\n\r]* ) | (?P<comment> /\* )
    | [eE]'(?:[^'\\]+|\\.|''|{_CONTINUATION})*'? | '[^']*'? | "[^"]*"?
    | (?P<tag>\$(?![0-9])[\w\x80-\U0010ffff]*\$).*?(?:(?P=tag)|\Z)
    | [\w\x80-\U0010ffff][\w$\x80-\U0010ffff]* | .""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
# MySQL executes the content of a comment that begins with /*! or /*M!, so only the delimiters of such a comment are
# skipped.
_MYSQL_TOKEN = re.compile(
    r"""(?P<skip> \s+ | (?:--(?=(?a:\s)|$)|\#)[^\n]* | /\*M?!\d* | /\*.*?\*/ | \*/(?!\*) )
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
# Most statements of MySQL commit implicitly. So these rules list the ones that don't, and everything else is
# UNFENCEABLE. That includes USE, after which the connection would call the guard of another database.
_MYSQL_RULES = (
    *_COMMON_RULES,
    # These forms of SET commit, or switch auto-commit mode.
    (r"SET (PASSWORD |DEFAULT ROLE |(.* )?(AUTOCOMMIT|'AUTOCOMMIT' (: )?=) )", Kind.UNFENCEABLE),
    (r"(CALL|\{ (\? = )?CALL|EXECUTE|SET STATEMENT) ", Kind.OPAQUE),
    (r"SET [^(]*$", Kind.SETTING),  # without a parenthesis, it has no subquery and calls no function
    (r"(\(|SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|DO|SET|SAVEPOINT|LOAD (DATA|XML)) ", Kind.PLAIN),
    (r"(SHOW|EXPLAIN|DESCRIBE|DESC|PREPARE|DEALLOCATE|CHECKSUM|CREATE (OR REPLACE )?TEMPORARY TABLE|DROP TEMPORARY) ", Kind.PLAIN),
    (r"", Kind.UNFENCEABLE),
)

# This follows PlannedStmtRequiresSnapshot in PostgreSQL's pquery.c.
_TAKES_NO_SNAPSHOT = re.compile(r"(SET|RESET|SHOW|BEGIN|START|SAVEPOINT|RELEASE|ROLLBACK|LISTEN|NOTIFY|UNLISTEN|FETCH|MOVE|CHECKPOINT) ")
# Matches a statement that may change the transaction's mode: SET TRANSACTION, SET transaction_read_only, and a SET of
# any quoted name, which appears here as ' or as U & (for U&"...").
_SETS_TRANSACTION = re.compile(r"(SET|RESET) ((LOCAL|SESSION) )?(TRANSACTION|'|U & )")


def classify(sql: str, mysql: bool) -> Kind:
    """Returns the Kind of a text, which may hold any number of statements."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _classify_cached(sql, mysql)
    return _classify(sql, mysql)


def classify_batch(sql: str, mysql: bool) -> Kind:
    """Returns the Kind of a text for executemany. The driver repeats the text, so its first statement also runs after
    its last."""
    kind = classify(sql, mysql)
    # Only a text's last statement may be OPAQUE, and in a repeated text it is no longer the last.
    if kind is Kind.OPAQUE and len(_starts(sql, mysql)) > 1:
        return classify(f"{sql}\n;{sql}", mysql)
    return kind


def lock_or_snapshot(sql: str) -> First:
    """Returns whether a LOCK or a statement that takes the snapshot comes first in a text for PostgreSQL."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _lock_or_snapshot_cached(sql)
    return _lock_or_snapshot(sql)


def may_end_read_only(sql: str) -> bool:
    """Reports whether a text may make a read-only transaction writable, which PostgreSQL allows until the snapshot is
    taken."""
    return any(_SETS_TRANSACTION.match(start) for start in _starts(sql, mysql=False))


def first_words(sql: str, mysql: bool) -> list[str]:
    """Returns the first words of each statement in upper case, as one string per statement. Each word is followed by
    one space."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _starts_cached(sql, mysql)
    return _starts(sql, mysql)


def mysql_words(sql: str) -> str:
    """Returns all words of a text for MySQL in upper case, each followed by one space. Comments are dropped, and quoted
    text becomes '."""
    return "".join(_word(token.group()) + " " for token in _MYSQL_TOKEN.finditer(sql) if token.lastgroup != "skip")


def without_comments(sql: str, mysql: bool) -> str:
    """Returns the text without its comments.

    A text for MySQL that has a backslash is returned unchanged, because sql_mode then decides where its strings end."""
    if mysql and "\\" in sql or not any(sign in sql for sign in ("/*", "--", "#")):
        return sql
    return "".join(_tokens(sql, mysql))


def normalize(sql: str, mysql: bool) -> str:
    """Returns the text in upper case and without comments, with one space after each word or sign, except around a dot.

    A string becomes ', and a quoted name becomes "NAME, with only the opening quote."""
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
    """Yields the tokens of a text. A comment, or a run of white space, is yielded as one space."""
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
    # Whether a backslash escapes a quote depends on sql_mode. So a semicolon that seems to be in a string may begin a
    # statement.
    if mysql and kind in _STAY_INSIDE and ";" in sql.rstrip("; \t\r\n") and ("\\'" in sql or '\\"' in sql):
        return Kind.AMBIGUOUS
    return kind


def _combine(kinds: list[Kind], mysql: bool) -> Kind:
    """Returns the Kind of a text whose statements have these kinds."""
    if len(kinds) == 1:
        return kinds[0]
    if all(kind is Kind.SETTING for kind in kinds):
        return Kind.SETTING
    # All statements must stay inside the transaction, except that the last one may be OPAQUE.
    if all(kind in _STAY_INSIDE for kind in kinds[:-1]) and kinds[-1] in (*_STAY_INSIDE, Kind.OPAQUE):
        return Kind.OPAQUE if mysql else Kind.PLAIN  # MySQL reports a later statement's deadlock only when that result is read
    return Kind.UNFENCEABLE


_classify_cached = functools.lru_cache(maxsize=1024)(_classify)
_lock_or_snapshot_cached = functools.lru_cache(maxsize=1024)(_lock_or_snapshot)


def _starts(sql: str, mysql: bool) -> list[str]:
    """Implements first_words, without the cache. It keeps all words of a SET, because the rules look at each of its
    variables."""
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
        elif position > last_semicolon:  # no further statement can follow
            break
    return [" ".join(words) + " " for words in statements if words]


_starts_cached = functools.lru_cache(maxsize=1024)(_starts)


def _word(token: str) -> str:
    """Returns a token in upper case. Quoted text becomes ', so that no rule matches it, unless it may name the variable
    autocommit."""
    if not token.endswith(("'", '"', "`")):
        return token.upper()
    return "'AUTOCOMMIT'" if token[1:-1].upper() == "AUTOCOMMIT" else "'"


def _end_of_nested_comment(sql: str, position: int) -> int:
    """Returns the end of a PostgreSQL block comment whose /* ends at position. Such comments can nest."""
    depth = 1
    for edge in _COMMENT_EDGE.finditer(sql, position):
        depth += 1 if edge.group() == "/*" else -1
        if depth == 0:
            return edge.end()
    return len(sql)

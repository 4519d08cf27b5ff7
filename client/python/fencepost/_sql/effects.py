"""Answers two questions from a statement's SQL text.

Would the statement behave differently because of the statements that the fence adds around it (BEGIN, the guard,
COMMIT)? And does it only read, so that the fence could roll it back unnoticed?

first_words returns the first words of each statement in a text, and mysql_words all words of a text. Both write them in
upper case, with one space after each word or sign, as in "SHOW COUNT ( * ) WARNINGS ". _NEEDS_TRANSACTION and the
patterns for diagnostics match that form."""

import functools
import re

from .statements import first_words, mysql_words, without_comments

_MAX_CACHED_LENGTH = 4096  # results for longer texts are not cached

# The statements that PostgreSQL refuses outside a transaction.
_NEEDS_TRANSACTION = re.compile(r"(LOCK|SAVEPOINT|RELEASE|ROLLBACK) |DECLARE .*CURSOR (FOR|WITHOUT) ")

# MySQL's "diagnostics" describe the previous statement: its warnings, errors and row counts. This first pattern is a
# quick filter.
_MAY_READ_DIAGNOSTICS = re.compile(r"WARNING|ERROR|ROW_COUNT|FOUND_ROWS", re.IGNORECASE)
_SHOW_DIAGNOSTICS = r"SHOW (COUNT \( \* \) )?(WARNINGS|ERRORS) "
# One diagnostic as an expression: ROW_COUNT(), FOUND_ROWS(), @@warning_count or @@error_count.
_DIAGNOSTIC = r"(\b(ROW_COUNT|FOUND_ROWS) \( \)|@ @ (SESSION \. )?(WARNING|ERROR)_COUNT) "
# The first statement is such a SHOW, or contains such an expression.
_READS_DIAGNOSTICS = re.compile(rf"{_SHOW_DIAGNOSTICS}|[^;]*{_DIAGNOSTIC}")
# The whole text is such a SHOW, or a SELECT of one such expression.
_ONLY_READS_DIAGNOSTICS = re.compile(rf"({_SHOW_DIAGNOSTICS}(LIMIT [\d, ]+)?|SELECT {_DIAGNOSTIC}(AS [\w']+ )?)(; )?")

_QUERY = re.compile(r"[\s(]*(SELECT|WITH)\b", re.IGNORECASE)
# A word that may write or lock (as in FOR UPDATE or SELECT INTO), or a second statement.
_WRITES_OR_LOCKS = re.compile(r"\b(FOR|INTO|LOCK|INSERT|UPDATE|DELETE|MERGE)\b|;\s*\S", re.IGNORECASE)
# Captures what may be the name of a function. Every character outside ASCII can be part of a name.
_BEFORE_PARENTHESIS = re.compile(r"""(\.?(?<![\w\x80-\U0010ffff])[\w\x80-\U0010ffff]+|["`])\s*\(""", re.ASCII)
# The keywords and functions that may precede a parenthesis in a query that only reads.
_HARMLESS = re.compile(
    "SELECT|FROM|JOIN|LATERAL|ON|USING|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|BY|HAVING|UNION|DISTINCT|WHEN|THEN|ELSE|OVER|FILTER|VALUES|LIKE|"
    "CAST|CHAR|VARCHAR|NUMERIC|DECIMAL|COUNT|SUM|MIN|MAX|AVG|ROW_NUMBER|ARRAY_AGG|COALESCE|NULLIF|GREATEST|LEAST|ABS|ROUND|"
    "LOWER|UPPER|LENGTH|CONCAT|TRIM|NOW|DATE|DATE_TRUNC|EXTRACT",
    re.IGNORECASE,
)


def fails_in_autocommit(sql: str, declares_cursor: bool) -> bool:
    """Reports whether PostgreSQL refuses the statement outside a transaction. The fence's own transaction would hide
    that mistake.

    declares_cursor is true if the driver will wrap the statement in a DECLARE CURSOR without HOLD."""
    starts = first_words(sql, mysql=False)
    return len(starts) == 1 and (declares_cursor or bool(_NEEDS_TRANSACTION.match(starts[0])))


def reads_diagnostics(sql: str) -> bool:
    """Reports whether the text asks MySQL about the previous statement, as SHOW WARNINGS does."""
    return bool(_MAY_READ_DIAGNOSTICS.search(sql) and _READS_DIAGNOSTICS.match(mysql_words(sql)))


def only_reads_diagnostics(sql: str) -> bool:
    """Reports whether the text asks for one of MySQL's diagnostics, and does nothing else."""
    return bool(_ONLY_READS_DIAGNOSTICS.fullmatch(mysql_words(sql)))


def only_reads(sql: str, mysql: bool) -> bool:
    """Reports whether the text has no effect that a rollback would undo. In doubt, as with an unknown function, it
    returns False."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _only_reads_cached(sql, mysql)
    return _only_reads(sql, mysql)


def _only_reads(sql: str, mysql: bool) -> bool:
    sql = without_comments(sql, mysql)
    if not _QUERY.match(sql) or _WRITES_OR_LOCKS.search(sql):
        return False
    return all(_HARMLESS.fullmatch(word) for word in _BEFORE_PARENTHESIS.findall(sql))  # any other function might write


_only_reads_cached = functools.lru_cache(maxsize=1024)(_only_reads)

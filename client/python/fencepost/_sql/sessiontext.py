"""Decides from SQL text whether a statement may change its database session, for example with a setting or an advisory
lock.

If the fence later refuses the job, the job can't undo such a change, so the connection must be closed (discard.py).
testdata/sql/README.md has the rules and their test cases.

The patterns match normalized text (see statements.py): upper case, without comments, and with one space after each word
or sign. normalize returns a whole text in that form, and first_words the start of each of its statements."""

import functools
import re

from .statements import first_words, normalize

_MAX_CACHED_LENGTH = 4096  # results for longer texts are not cached

# The starts of statements that work on rows or on the transaction. Any other statement counts as a change of the
# session.
_ON_ROWS = re.compile(
    r"(\(|COPY_\w+|SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|"
    r"DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS) "
)
# The keywords and built-in functions that may precede a parenthesis. Any other name there is an unknown function.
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
# What changes the session from inside a statement: settings, locks, user variables, temporary tables and held cursors.
_SESSION_STATE = re.compile(
    r"\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \(|"
    r"@ \S+ : =|\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\bCURSOR WITH HOLD\b"
)
# Text that _SESSION_STATE would match by mistake: a set_config that is local to the transaction, and the INTO of a
# write.
_LOOKALIKES = re.compile(r"SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE|REPLACE|IGNORE) INTO\b")
_QUERY = re.compile(r"[ (]*(SELECT|VALUES|WITH) ")
_NAME = re.compile(r'[A-Z_"\x80-\U0010ffff]')  # the first character of a name or keyword


def changes_session(sql: str, mysql: bool) -> bool:
    """Reports whether the text may leave a setting or a lock that outlasts its transaction, or may be meant to undo
    one."""
    if len(sql) <= _MAX_CACHED_LENGTH:
        return _changes_session_cached(sql, mysql)
    return _changes_session(sql, mysql)


def _changes_session(sql: str, mysql: bool) -> bool:
    starts = first_words(sql, mysql)
    # Each statement must work on rows or on the transaction, or be PostgreSQL's SET LOCAL, which ends with the
    # transaction.
    if not all(_ON_ROWS.match(start) or not mysql and start.startswith("SET LOCAL ") for start in starts):
        return True
    upper = sql.upper()
    suspect = any(part in upper for part in ("_CONFIG", "_LOCK", "_UNLOCK", ":="))  # it may set a setting, a lock or a variable
    if not suspect and all(start.startswith(("INSERT ", "UPDATE ", "DELETE ")) for start in starts):
        return False  # a shortcut, because normalizing a bulk write is slow
    code = normalize(sql, mysql)
    return bool(_SESSION_STATE.search(_LOOKALIKES.sub("", code))) or any(map(_calls_without_table, code.split(";")))


def _calls_without_table(statement: str) -> bool:
    """Reports whether a normalized statement is a query that reads no table, and calls an unknown function, like SELECT
    my_lock(1).

    Such a query counts as a change of the session. A function in a query on a table does not."""
    if not _QUERY.match(statement):
        return False
    words = re.findall("[^ ]+", f"; ; ; {statement} ; ;")  # padded, so that the loop can look three words back and two ahead
    not_tables = {"DUAL"}  # names after FROM that are no tables: MySQL's dummy table, and the WITH queries found below
    calls = in_from = False  # calls: an unknown function was seen. in_from: the word is in a FROM clause
    skip_to = 0  # the words before this index are the arguments of an unknown function
    for i in range(3, len(words) - 2):
        before, word, after = words[i - 1 : i + 2]
        if i < skip_to or not _NAME.match(word):
            continue
        # A write inside a WITH query, or after one, works on a table.
        if word in ("INSERT", "UPDATE", "DELETE", "MERGE") and before in ("(", ")"):
            return False
        # Track whether this is a FROM clause. BY (of GROUP BY or ORDER BY) ends one, and so does a SELECT that is not a
        # subquery. The FROM in IS DISTINCT FROM and in EXTRACT(x FROM y) doesn't begin one.
        if word in ("FROM", "BY") or word == "SELECT" and before != "(":
            in_from = word == "FROM" and before != "DISTINCT" and words[i - 3] != "EXTRACT"
        elif after == "AS" and words[i + 2] in ("(", "NOT", "MATERIALIZED"):  # the name of a WITH query
            not_tables.add(word)
        elif after == "(" and not _BUILT_IN.fullmatch(word):
            calls |= before not in ("AS", ":", ")")  # after these, it is a type or an alias, as in ::varchar(9), and not a call
            skip_to = _closing_parenthesis(words, i + 1)  # a table in the arguments doesn't count
        elif (before == "JOIN" or in_from and before in ("FROM", ",")) and word not in not_tables:
            return False  # the query reads a table
    return calls


def _closing_parenthesis(words: list[str], opening: int) -> int:
    """Returns the index of the parenthesis that closes words[opening], or len(words) if there is none."""
    depth = 0
    for i in range(opening, len(words)):
        depth += (words[i] == "(") - (words[i] == ")")
        if depth == 0:
            return i
    return len(words)


_changes_session_cached = functools.lru_cache(maxsize=1024)(_changes_session)

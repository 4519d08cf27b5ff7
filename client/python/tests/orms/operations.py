"""The ordinary operations of the comparison. Each takes a program and a number, and returns what the program sees."""

import contextlib
import io
from collections.abc import Callable, Iterator
from typing import Any

import psycopg.sql
import psycopg2.extensions
import psycopg2.extras
import psycopg2.sql

from .case import INSERT
from .programs import Program

Operation = Callable[[Program, int], Any]

_BUMP = "UPDATE entries SET token = token + {n} WHERE id <= 3"
_FAIL = "UPDATE entries SET label = NULL WHERE id = 1"
_UPDATE = "UPDATE entries SET label = %s WHERE id = 2"
_COPY = "COPY entries (label, token) FROM STDIN"
HALFWAY = f"CREATE PROCEDURE halfway() BEGIN {_BUMP.format(n=1)}; {_FAIL}; END"

# A text with " | " is sent as several statements.
_COMMON_SQL = (
    _BUMP,
    _FAIL,
    "SELECT id, label FROM entries WHERE id <= 3 ORDER BY id FOR UPDATE",
    "DELETE FROM entries WHERE id > 6",
    "SELECT nothing FROM entries",
    "SET nothing = 1 | SELECT 1",
    f"SAVEPOINT a | {_BUMP} | ROLLBACK TO SAVEPOINT a",
    f"BEGIN | {_BUMP} | ROLLBACK",
    f"{_BUMP} | COMMIT | {_BUMP}",
    "CREATE TEMPORARY TABLE IF NOT EXISTS notes (n int) | INSERT INTO notes VALUES ({n}) | SELECT sum(n) FROM notes",
)
_POSTGRES_SQL = (
    "SET search_path = tenant{n}, public | SHOW search_path",
    "SET LOCAL lock_timeout = '{n}min' | SELECT current_setting('lock_timeout')",
    "SELECT set_config('application_name', 'job {n}', false)",
    f"SET default_transaction_read_only = on | {_BUMP} | SELECT 1 | RESET default_transaction_read_only",
    "SELECT pg_try_advisory_lock({n})",
    "SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(60)",
    "INSERT INTO entries (label, token) VALUES ('a', 0) RETURNING id | SELECT lastval()",
    "LOCK entries IN ROW SHARE MODE",
    "DECLARE c CURSOR FOR SELECT 1 | FETCH c | CLOSE c",
    "CREATE TEMPORARY TABLE IF NOT EXISTS late (n int UNIQUE INITIALLY DEFERRED) | INSERT INTO late VALUES (1), (1)",
    f"{_BUMP}; {_FAIL}",
)
_MYSQL_SQL = (
    "SET @tenant = {n} | SELECT @tenant",
    "SET innodb_lock_wait_timeout = 1{n}0 | SELECT @@innodb_lock_wait_timeout",
    f"SET sql_safe_updates = 1, sql_select_limit = 1 | {_BUMP} | SET sql_safe_updates = 0, sql_select_limit = DEFAULT",
    "INSERT INTO entries (label, token) VALUES ('a', 0) | SELECT LAST_INSERT_ID()",
    "SELECT SQL_CALC_FOUND_ROWS id FROM entries ORDER BY id LIMIT 1 | SELECT FOUND_ROWS()",
    "BEGIN | SELECT nothing FROM entries | SHOW WARNINGS | COMMIT",
    f"BEGIN | {_BUMP} | SELECT ROW_COUNT() | COMMIT",
    f"{_BUMP}; DO 0",
    "CALL halfway()",
    "CALL cancel()",
)


def outcome(work: Callable[..., Any], *arguments: Any) -> Any:
    """The result, or the error's class and code."""
    try:
        return work(*arguments)
    except Exception as error:  # noqa: BLE001 - it is compared
        cause = error.__cause__ or error
        number = next((argument for argument in cause.args if isinstance(argument, int)), None)
        code = number or getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
        return "error", f"{type(error).__module__}.{type(error).__name__}", code


def operations_of(program: Program) -> dict[str, Operation]:
    functions = [create, failing_savepoint, update_each_row, failing_rows, *_HELPERS.get(program.driver, ())]
    operations: dict[str, Operation] = {function.__name__: function for function in functions}
    for text in _COMMON_SQL + (_POSTGRES_SQL if program.postgres else _MYSQL_SQL):
        operations[text] = _statements(text)
    sources = [good_rows, no_rows, a_refused_row, a_malformed_row, a_failing_source, a_reused_row, an_array]
    if program.driver in ("psycopg2", "pymysql"):  # the others would wait for themselves
        sources.append(a_querying_source)
    for sql in INSERT, _UPDATE, "INSERT INTO labels (label) VALUES (%s)":
        for source in sources:
            operations[f"executemany {sql} with {source.__name__}"] = _batch(sql, source)
    return operations


def _statements(text: str) -> Operation:
    return lambda program, n: [outcome(program.sql, sql) for sql in text.format(n=n).split(" | ")]


def _batch(sql: str, source: Operation) -> Operation:
    def execute(program: Program, n: int) -> Any:
        with contextlib.closing(program.cursor()) as cursor:
            result = cursor.executemany(sql % "$1" if "asyncpg" in program.driver else sql, source(program, n))
            return result, cursor.rowcount, getattr(cursor, "lastrowid", None)

    return execute


def good_rows(program: Program, n: int) -> list[Any]:
    return [(f"a{n}",), (f"b{n}",)]


def no_rows(program: Program, n: int) -> list[Any]:
    return []


def a_refused_row(program: Program, n: int) -> list[Any]:
    return [(f"c{n}",), (None,), ("never",)]


def a_malformed_row(program: Program, n: int) -> list[Any]:
    return [(f"d{n}",), ("too", "many")]


def a_failing_source(program: Program, n: int) -> Iterator[Any]:
    yield (f"e{n}",)
    raise LookupError


def a_querying_source(program: Program, n: int) -> Iterator[Any]:
    for letter in "fg":
        yield tuple(program.sql(f"SELECT concat('{letter}', count(*)) FROM entries")[0][0])


def a_reused_row(program: Program, n: int) -> Iterator[Any]:
    row = [""]
    for letter in "no":
        row[0] = f"{letter}{n}"
        yield row


class _Array(list):
    def __bool__(self) -> bool:
        raise ValueError("like NumPy's, this array has no truth value")


def an_array(program: Program, n: int) -> list[Any]:
    return _Array(good_rows(program, n))


def create(program: Program, n: int) -> int:
    return program.create(f"h{n}")


def failing_savepoint(program: Program, n: int) -> None:
    with program.savepoint():
        program.create(f"i{n}")
        program.sql(_FAIL)


def update_each_row(program: Program, n: int) -> Any:
    return [program.sql(f"UPDATE entries SET token = {n} WHERE id = {row[0]}") for row in program.stream("id")]


def failing_rows(program: Program, n: int) -> Any:
    return list(program.stream("1 / (id - 3)"))


def execute_values(program: Program, n: int) -> Any:
    sql = psycopg2.sql.SQL("INSERT INTO {} (label, token) VALUES %s RETURNING id").format(psycopg2.sql.Identifier("entries"))
    return psycopg2.extras.execute_values(program.cursor(), sql, [("j", n)] * 3, page_size=2, fetch=True)


def execute_batch(program: Program, n: int) -> None:
    psycopg2.extras.execute_batch(program.cursor(), INSERT, good_rows(program, n) + a_refused_row(program, n), page_size=2)


def register_type(program: Program, n: int) -> Any:
    with program.cursor() as cursor:
        psycopg2.extensions.register_type(psycopg2.extensions.new_type((23,), "TEXT", lambda value, _: value), cursor)
        cursor.execute("SELECT %s", [n])
        return list(cursor), cursor.query, cursor.statusmessage, psycopg2.sql.Literal("it's").as_string(cursor)


def copy_expert(program: Program, n: int) -> Any:
    return [outcome(program.cursor().copy_expert, _COPY, io.StringIO(text)) for text in (f"k\t{n}\n", "k\t1\nk\tbad\n")]


def copy(program: Program, n: int) -> Any:
    def write(token: Callable[[], object]) -> int:
        cursor = program.cursor()
        with cursor.copy(_COPY) as rows:
            rows.write_row(("l", n))
            rows.write_row(("l", token()))
        return cursor.rowcount

    return [outcome(write, token) for token in (lambda: n, lambda: "bad", lambda: 1 / 0)]


def composed(program: Program, n: int) -> Any:
    sql = psycopg.sql.SQL("SELECT count(*) FROM {}; SELECT {}").format(psycopg.sql.Identifier("entries"), n)
    with program.cursor() as cursor:
        return isinstance(cursor, psycopg.Cursor), sql.as_string(cursor), cursor.execute(sql).fetchall(), cursor.nextset(), cursor.fetchall()


def stream(program: Program, n: int) -> Any:
    return sorted(program.cursor().stream(_BUMP.format(n=n) + " RETURNING id"))


def pipeline(program: Program, n: int) -> Any:
    with program.cursor() as cursor:
        cursor.execute("SELECT 1")  # in a failed transaction, timing would decide which error the pipeline gets
        with cursor.connection.pipeline():
            cursor.execute(INSERT, [f"m{n}"])
            cursor.executemany(INSERT, good_rows(program, n))
            return cursor.execute("SELECT count(*) FROM entries").fetchall()


def several_results(program: Program, n: int) -> Any:
    with contextlib.closing(program.cursor()) as cursor:
        cursor.execute(f"{_BUMP.format(n=n)}; {INSERT}; DO 1 / 0", ["p"])
        return [(cursor.rowcount, cursor.lastrowid, cursor.warning_count, cursor.nextset()) for _ in range(4)]


def a_failing_last_result(program: Program, n: int) -> None:
    with contextlib.closing(program.cursor()) as cursor:
        cursor.execute(f"{_BUMP}; {_BUMP}; DELETE FROM nothing".format(n=n))
        cursor.nextset()
        cursor.nextset()


def warning_count(program: Program, n: int) -> Any:
    with contextlib.closing(program.cursor()) as cursor:
        return cursor.execute("INSERT IGNORE INTO entries VALUES (1, 'twice', 0)"), cursor.warning_count, cursor.lastrowid, cursor.nextset()


_HELPERS: dict[str, tuple[Operation, ...]] = {
    "psycopg2": (execute_values, execute_batch, register_type, copy_expert),
    "psycopg": (copy, composed, stream, pipeline),
    "pymysql": (warning_count, several_results, a_failing_last_result),
    "async aiomysql": (a_failing_last_result,),
    "async asyncmy": (a_failing_last_result,),
}

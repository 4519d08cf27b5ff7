"""A driver's cursor whose statements pass through a fence."""

from __future__ import annotations

import contextlib
import functools
import re
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any

from . import batch, effects
from .fence import CannotFence, Fence
from .refusal import is_from_driver
from .statements import Kind, classify, classify_batch, first_words, without_comments
from .transaction import caller

_BATCH_PARAMETERS = "vars_list", "args", "seq_of_parameters"  # the drivers' names for the rows of executemany
_RESULT_ATTRIBUTES = "rowcount", "lastrowid", "warning_count"  # of MySQL's cursors, for a result without rows


def fence_cursor(cursor: Any, fence: Fence, handle: object) -> FencedCursor:
    """psycopg2's helpers, such as quote_ident and register_type, check the type in C. So there, the result is a real cursor."""
    base = getattr(sys.modules.get("psycopg2.extensions"), "cursor", None)
    if base is None or not isinstance(cursor, base):
        return FencedCursor(cursor, fence, handle)
    fenced: FencedCursor = _subclass_of(base)(cursor, fence, handle)
    base.__init__(fenced, cursor.connection)
    if cursor.string_types is None:
        cursor.string_types = {}
    base.string_types.__set__(fenced, cursor.string_types)  # where register_type writes
    return fenced


@functools.cache
def _subclass_of(base: type) -> type:
    names = (name for name in vars(base) if not name.startswith("_") and name not in vars(FencedCursor))
    forwarded = {name: property(functools.partial(FencedCursor.__getattr__, name=name)) for name in names}
    return type("FencedCursor", (FencedCursor, base), forwarded)


class FencedCursor:
    """It has the methods of the driver's cursor, and no others."""

    _cursor: Any
    _fence: Fence
    _results: Sequence[dict[str, Any]] = ()  # the attributes of the job's current and later results, if the driver's cursor is past them
    _failed = False  # its last statement has raised

    def __init__(self, cursor: Any, fence: Fence, handle: object) -> None:
        vars(self).update(_cursor=cursor, _fence=fence, _handle=handle)  # the handle keeps the connection checked out

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """For isinstance."""
        return type(self._cursor)

    @property
    def rowcount(self) -> Any:
        return self._results[0]["rowcount"] if self._results else self._cursor.rowcount

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._cursor, name)
        if name not in _WRAPPERS:
            return self._results[0].get(name, attribute) if self._results else attribute
        return lambda *arguments, **options: _WRAPPERS[name](self, name, attribute, arguments, options)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._cursor, name, value)

    def __iter__(self) -> Iterator[Any]:
        rows: Iterator[Any] = iter(self._cursor)
        if not self._is_server_side():
            return rows
        end = object()
        return iter(lambda: self._fetch("next", next, (rows, end), {}), end)

    def __next__(self) -> Any:
        return self._fetch("next", next, (self._cursor,), {})

    def __enter__(self) -> FencedCursor:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def execute(self, *arguments: Any, **options: Any) -> Any:
        """Has a fast path for a plain statement in a guarded transaction."""
        fence = self._fence
        if fence.is_guarded():
            sql, kind = self._classify("execute", arguments, options)
            if kind is Kind.PLAIN:
                self._note(sql)
                result = fence.run_guarded(sql, self._cursor.execute, arguments, options)
                return self if result is self._cursor else result
        return self._execute("execute", self._cursor.execute, arguments, options)

    def close(self) -> None:
        try:
            self._cursor.close()
        except Exception as error:
            if self._failed and is_from_driver(error):  # the driver doesn't know that a failed commit has dropped its server-side cursor
                return
            self._fence.explain(error)
            raise

    def _fetch(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        try:
            return method(*arguments, **options)
        except Exception as error:
            self._fence.explain(error)
            raise

    def _next_set(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        if len(self._results) <= 1:
            return method(*arguments, **options)
        vars(self)["_results"] = self._results[1:]
        return True

    def _execute(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        fence = self._fence
        call = functools.partial(method, *arguments, **options)
        result = None
        text = arguments[0] if name == "execute" and arguments and isinstance(arguments[0], str) else name
        if not fence.applies() or fence.is_handed_back() and effects.only_reads(text, fence.link.mysql):
            fence.note_unfenced_use(caller())
            self._note(text)
            result = call()
            return self if result is self._cursor else result
        sql, kind = self._classify(name, arguments, options)
        if kind in (Kind.COMMIT, Kind.ROLLBACK):
            result = fence.in_turn(self._end_transaction, sql, kind, call)
        elif kind is not Kind.SAVEPOINT_END or not fence.failure():  # a failed transaction has no savepoints left
            result = fence.in_turn(self._send, sql, Kind.SETTING if self._goes_unguarded(name, sql) else kind, call)
        return self if result is self._cursor else result

    def _execute_many(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        fence = self._fence
        given = (*arguments, *(options[key] for key in ("query", "operation", *_BATCH_PARAMETERS) if key in options))
        if not len(given) == len(arguments) + len(options) == 2 or not fence.applies() or not fence.autocommits():
            return self._execute(name, method, arguments, options)
        query, rows = given
        result = None
        total = 0
        for part in batch.parts(fence.link, self._text(query), rows):
            result = self._execute(name, method, (query, part), {})
            count = self.rowcount
            total = -1 if count is None or count < 0 else total + count
        vars(self)["_results"] = [{"rowcount": total}]
        return total if isinstance(result, int) else result

    def _send(self, sql: str, kind: Kind, call: Callable[[], Any]) -> Any:
        def send(alone: bool) -> Iterator[Any]:
            self._note(sql)
            vars(self)["_failed"] = alone and not self._fence.link.is_psycopg2()  # whose close fails without the fence, too
            yield self._fence.link.complete(call) if alone else call()
            if alone and kind is Kind.OPAQUE and self._fence.link.mysql:
                self._read_results(sql)

        (result,) = self._fence.statement(sql, kind, send)
        vars(self)["_failed"] = False
        return result

    def _end_transaction(self, sql: str, kind: Kind, call: Callable[[], Any]) -> Any:
        result = None

        def send() -> None:
            nonlocal result
            self._note(sql)
            try:
                result = self._fence.link.complete(call)
            finally:
                if not self._fence.link.in_transaction():
                    self._fence.link.note_end_by_text()

        end = self._fence.commit if kind is Kind.COMMIT else self._fence.roll_back
        end(send, as_text=True)
        return result

    def _note(self, sql: str) -> None:
        """Precedes each statement."""
        vars(self)["_results"] = ()
        if self._fence.has_only_read() and (not effects.only_reads(sql, self._fence.link.mysql) or self._is_server_side()):
            self._fence.note_more_than_reading()

    def _goes_unguarded(self, name: str, sql: str) -> bool:
        """Whether a statement can't write, and would get another answer after the guard. Raises if its answer is lost anyway."""
        fence = self._fence
        if name != "execute" or fence.failure():
            return False
        if not fence.link.mysql:
            may_hold = getattr(self._cursor, "withhold", not hasattr(self._cursor, "server_side"))  # SQLAlchemy's asyncio cursors never do
            declares_cursor = self._is_server_side() and not may_hold
            return fence.autocommits() and effects.fails_in_autocommit(sql, declares_cursor)
        if fence.is_guarded() or not effects.reads_diagnostics(sql):
            return False
        if not effects.only_reads_diagnostics(sql) or fence.sent_last and "FOUND_ROWS" not in sql.upper():  # only that outlasts a COMMIT
            raise hidden_diagnostics(repr(sql[:60]))
        return True

    def _classify(self, name: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> tuple[str, Kind]:
        mysql = self._fence.link.mysql
        if name not in ("execute", "executemany"):
            return name, Kind.OPAQUE if mysql else Kind.PLAIN
        sql = self._text(arguments[0] if arguments else next((options[key] for key in ("query", "operation") if key in options), ""))
        kind = classify_batch(sql, mysql) if name == "executemany" else classify(sql, mysql)
        if kind is Kind.UNFENCEABLE and mysql and name == "execute":
            kind = self._classify_with_use(sql)
        if kind in (Kind.PLAIN, Kind.AMBIGUOUS) and mysql and self._is_unbuffered():
            return sql, Kind.OPAQUE  # a deadlock may come with any row
        return sql, kind

    def _classify_with_use(self, sql: str) -> Kind:
        """A USE of the current database does nothing."""
        if not any(start.startswith("USE ") for start in first_words(sql, mysql=True)):
            return Kind.UNFENCEABLE
        if self._fence.failure():
            return Kind.PLAIN  # which gets that failure
        sql = without_comments(sql, mysql=True)
        name = re.escape(self._fence.in_turn(self._fence.link.value, "SELECT DATABASE() LIMIT 1"))
        return classify(re.sub(rf"""(?i:\bUSE\b)\s*([`"]?){name}\1(?=[\s;/#]|$)""", "DO 0", sql, flags=re.ASCII), mysql=True)

    def _text(self, sql: Any) -> str:
        if isinstance(sql, str):
            return sql
        if isinstance(sql, (bytes, bytearray)):
            return sql.decode(errors="replace")
        if hasattr(sql, "as_string"):  # composed with psycopg's module sql
            return str(sql.as_string(None if isinstance(self._cursor, NoCursor) else self._cursor))
        return " ? ".join(sql.strings)  # a template string

    def _is_server_side(self) -> bool:
        if self._fence.link.mysql:
            return self._is_unbuffered()
        return bool(getattr(self._cursor, "name", None) or getattr(self._cursor, "server_side", False))

    def _is_unbuffered(self) -> bool:
        cursor = getattr(self._cursor, "cursor", self._cursor)  # Django has a wrapper for MySQL
        return bool(getattr(cursor, "server_side", False)) or type(cursor).__name__.startswith("SS")

    def _read_results(self, sql: str) -> None:
        """MySQL takes the commit only after all results have been read, and some drivers drop them to send it."""
        statements = len(first_words(sql, mysql=True))
        results = []
        more = True
        while more:
            if self._cursor.description:
                self._cursor.close()  # drops the rows, without which mysqlclient can't roll back
                raise CannotFence(f"can't fence {sql[:60]!r} in auto-commit mode, because its rows would arrive after the commit: run it in a transaction")
            results.append({name: getattr(self._cursor, name, None) for name in _RESULT_ATTRIBUTES})
            more = self._cursor.nextset() or len(results) < statements  # SQLAlchemy's asyncio cursors always return None
        vars(self)["_results"] = results

    def _copy(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        def block() -> Iterator[Any]:
            with method(*arguments, **options) as copy:
                yield copy

        return contextlib.contextmanager(self._stream)(name, block, (), {})

    def _stream(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Iterator[Any]:
        """Only its start takes a turn, because the job may never finish it. While it is open, the fence refuses other statements."""

        def send(alone: bool) -> Generator[Any, None, None]:
            self._note(name)
            yield None  # it has started
            yield from method(*arguments, **options)

        sql = self._text(arguments[0]) if arguments else name
        rows = self._fence.statement(sql, Kind.PLAIN, send) if self._fence.applies() else send(False)
        with contextlib.closing(rows):
            self._fence.in_turn(next, rows)
            yield from rows


def hidden_diagnostics(what: str) -> RuntimeError:
    return RuntimeError(
        f"can't fence {what}, because it would describe a statement of the fence instead of yours: "
        "run it in a transaction, right after your statement, or use the cursor's rowcount and lastrowid"
    )


# The methods of the drivers' cursors that may talk to the server.
_WRAPPERS: dict[str, Callable[..., Any]] = {
    **dict.fromkeys(("execute", "callproc", "copy_expert", "copy_from", "copy_to"), FencedCursor._execute),
    **dict.fromkeys(("fetchone", "fetchmany", "fetchall", "scroll"), FencedCursor._fetch),
    "executemany": FencedCursor._execute_many,
    "nextset": FencedCursor._next_set,
    "copy": FencedCursor._copy,
    "stream": FencedCursor._stream,
}


class NoCursor:
    """Stands in for the cursor in a failed transaction, whose connection may be closed. The fence lets no statement reach it."""

    description = None
    rowcount = -1
    lastrowid = None

    def close(self) -> None:
        pass

    def __getattr__(self, name: str) -> Callable[..., None]:
        if name not in _WRAPPERS:
            raise AttributeError(name)
        return self._refuse

    def _refuse(self, *arguments: Any, **options: Any) -> None:
        raise RuntimeError("this cursor belongs to a transaction that the fence has rolled back: make a new one")

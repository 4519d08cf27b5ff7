"""A driver's cursor whose statements pass through a fence."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from .fence import Fence, caller
from .statements import Kind, classify, classify_batch


class FencedCursor:
    """It has the methods of the driver's cursor, and no others."""

    __slots__ = ("_cursor", "_fence", "_handle")
    _cursor: Any
    _fence: Fence

    def __init__(self, cursor: Any, fence: Fence, handle: object) -> None:
        object.__setattr__(self, "_cursor", cursor)
        object.__setattr__(self, "_fence", fence)
        object.__setattr__(self, "_handle", handle)  # keeps the connection checked out

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._cursor, name)
        if name not in _WRAPPERS:
            return attribute
        return lambda *arguments, **options: _WRAPPERS[name](self, name, attribute, arguments, options)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._cursor, name, value)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._cursor)

    def __next__(self) -> Any:
        return next(self._cursor)

    def __enter__(self) -> FencedCursor:
        return self

    def __exit__(self, *error: object) -> None:
        self._cursor.close()

    def execute(self, *arguments: Any, **options: Any) -> Any:
        """Has a fast path for a plain statement in a guarded transaction."""
        fence = self._fence
        if fence.is_guarded() and self._classify("execute", arguments, options)[1] is Kind.PLAIN:
            result = fence.run_guarded(self._cursor.execute, arguments, options)
            return self if result is self._cursor else result
        return self._execute("execute", self._cursor.execute, arguments, options)

    def close(self) -> None:
        self._cursor.close()

    def _execute(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        fence = self._fence
        if not fence.applies():
            fence.note_unfenced_use(caller())
            result = method(*arguments, **options)
            return self if result is self._cursor else result
        sql, kind = self._classify(name, arguments, options)
        if kind is Kind.COMMIT:  # the driver has to know that the transaction has ended
            fence.commit(fence.link.commit)
        elif kind is Kind.ROLLBACK:
            fence.roll_back(fence.link.roll_back)
        elif kind is not Kind.SAVEPOINT_END or not fence.failure():  # a failed transaction has no savepoints left
            with fence.statement(sql, kind) as alone:
                result = method(*arguments, **options)
                if alone and fence.link.mysql:
                    self._finish_results(sql, kind)
            return self if result is self._cursor else result
        return None

    def _classify(self, name: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> tuple[str, Kind]:
        mysql = self._fence.link.mysql
        if name not in ("execute", "executemany"):
            return name, Kind.OPAQUE if mysql else Kind.PLAIN
        sql = self._text(arguments[0] if arguments else next((options[key] for key in ("query", "operation") if key in options), ""))
        kind = classify_batch(sql, mysql) if name == "executemany" else classify(sql, mysql)
        if kind in (Kind.PLAIN, Kind.AMBIGUOUS) and mysql and self._is_unbuffered():
            return sql, Kind.OPAQUE  # a deadlock may come with any row
        return sql, kind

    def _text(self, sql: Any) -> str:
        if isinstance(sql, str):
            return sql
        if isinstance(sql, (bytes, bytearray)):
            return sql.decode(errors="replace")
        if hasattr(sql, "as_string"):  # composed with psycopg's module sql
            return str(sql.as_string(None if isinstance(self._cursor, NoCursor) else self._cursor))
        return " ? ".join(sql.strings)  # a template string

    def _is_unbuffered(self) -> bool:
        cursor = getattr(self._cursor, "cursor", self._cursor)  # Django has a wrapper for MySQL
        return bool(getattr(cursor, "server_side", False)) or type(cursor).__name__.startswith("SS")

    def _finish_results(self, sql: str, kind: Kind) -> None:
        """MySQL takes the commit only after all results have been read, and some drivers drop them to send it."""
        while kind is Kind.OPAQUE:
            if self._cursor.description:
                self._cursor.close()  # drops the rows, without which mysqlclient can't roll back
                raise RuntimeError(f"can't fence {sql[:60]!r} in auto-commit mode, because its rows would arrive after the commit: run it in a transaction")
            if not self._cursor.nextset():
                return

    @contextlib.contextmanager
    def _copy(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Iterator[Any]:
        with self._statement(name), method(*arguments, **options) as copy:
            yield copy

    def _stream(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Iterator[Any]:
        with self._statement(name):
            yield from method(*arguments, **options)

    def _statement(self, name: str) -> contextlib.AbstractContextManager[object]:
        return self._fence.statement(name, Kind.PLAIN) if self._fence.applies() else contextlib.nullcontext()


# The methods of the drivers' cursors that send statements.
_WRAPPERS: dict[str, Callable[..., Any]] = {
    **dict.fromkeys(("execute", "executemany", "callproc", "copy_expert", "copy_from", "copy_to"), FencedCursor._execute),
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

    def __getattr__(self, name: str) -> None:
        if name not in _WRAPPERS:
            raise AttributeError(name)

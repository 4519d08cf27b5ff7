"""FencedCursor wraps a database driver's cursor, and passes its statements through the connection's Fence (fence.py).

The cursor classifies each statement (Kind in statements.py), and the Fence guards the transaction before the statement
is sent. In auto-commit mode, a statement runs "alone": in a transaction that the fence begins and commits around it.
The cursor hides those extra statements from the job where it can, and raises an error where it can't.

The Kinds of statement that matter here:
- PLAIN stays inside the transaction. SETTING changes no table, and gets no guard before it.
- OPAQUE may end the transaction unseen, as a MySQL procedure can. AMBIGUOUS looks plain, but may hide a statement.
- SAVEPOINT_END is a RELEASE or a ROLLBACK TO. UNFENCEABLE would run outside the guarded transaction, and is refused.

The Fence's methods:
- applies() reports whether a `fenced` block covers the next statement.
- failure() returns the error with which the fence has rolled the transaction back, or None.
- in_turn(f, ...) calls f, and in auto-commit mode holds the connection's lock meanwhile.
- explain(error) adds a reason to the error, or raises StaleToken, if the guard has ended the database session.
- link.complete(f) calls f and waits for its statement, even in psycopg's pipeline mode."""

import contextlib
import functools
import re
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any, Self

from . import batch, effects
from .fence import CannotFence, Fence
from .refusal import is_from_driver
from .statements import Kind, classify, classify_batch, first_words, without_comments
from .transaction import caller

_BATCH_PARAMETERS = "vars_list", "args", "seq_of_parameters"  # the drivers' names for the rows argument of executemany
_RESULT_ATTRIBUTES = "rowcount", "lastrowid", "warning_count"  # what a MySQL cursor reports about a result without rows


def fence_cursor(cursor: Any, fence: Fence, handle: object) -> FencedCursor:
    """Wraps a driver's cursor. handle is the ORM's object for the connection.

    psycopg2's helpers, such as quote_ident and register_type, check a cursor's type in C. So for psycopg2, the wrapper
    is also an instance of the driver's cursor class."""
    base = getattr(sys.modules.get("psycopg2.extensions"), "cursor", None)
    if base is None or not isinstance(cursor, base):
        return FencedCursor(cursor, fence, handle)
    fenced: FencedCursor = _subclass_of(base)(cursor, fence, handle)
    base.__init__(fenced, cursor.connection)
    if cursor.string_types is None:
        cursor.string_types = {}
    base.string_types.__set__(fenced, cursor.string_types)  # share the dict into which register_type writes
    return fenced


@functools.cache
def _subclass_of(base: type) -> type:
    """Returns a subclass of both FencedCursor and psycopg2's cursor class, which forwards the latter's attributes to
    the wrapped cursor."""
    names = (name for name in vars(base) if not name.startswith("_") and name not in vars(FencedCursor))
    forwarded = {name: property(functools.partial(FencedCursor.__getattr__, name=name)) for name in names}  # type: ignore[call-arg]  # mypy takes it as positional-only
    return type("FencedCursor", (FencedCursor, base), forwarded)


class FencedCursor:
    """Has the same methods as the driver's cursor.

    __getattr__ forwards them, and routes those in _WRAPPERS through a wrapper method. Each wrapper gets the name of the
    driver's method, the method itself, and the caller's positional and keyword arguments. __setattr__ forwards too, so
    this class sets its own attributes through vars(self)."""

    _cursor: Any
    _fence: Fence
    # Saved results, each a dict of attributes such as rowcount. The first is the job's current result. They are used
    # when the fence has already moved the driver's cursor past those results; otherwise this is empty.
    _results: Sequence[dict[str, Any]] = ()
    _failed = False  # True if the last statement ran alone and has failed; close then ignores the driver's error

    def __init__(self, cursor: Any, fence: Fence, handle: object) -> None:
        # The reference to handle keeps the connection checked out.
        vars(self).update(_cursor=cursor, _fence=fence, _handle=handle)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Makes isinstance treat this object as the driver's cursor."""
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
        # Each row may need the server, so fetch it through _fetch.
        return iter(lambda: self._fetch("next", next, (rows, end), {}), end)

    def __next__(self) -> Any:
        return self._fetch("next", next, (self._cursor,), {})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def execute(self, *arguments: Any, **options: Any) -> Any:
        """Executes a statement. It has a fast path for a plain statement in a transaction that is already guarded."""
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
            # The driver doesn't know that the failed commit has already dropped its server-side cursor.
            if self._failed and is_from_driver(error):
                return
            self._fence.explain(error)
            raise

    def _fetch(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Wraps a method that fetches rows. The fence may explain its error, or raise a better one."""
        try:
            return method(*arguments, **options)
        except Exception as error:
            self._fence.explain(error)
            raise

    def _next_set(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Wraps nextset. It first steps through the results that _read_results has saved."""
        if len(self._results) <= 1:
            return method(*arguments, **options)
        vars(self)["_results"] = self._results[1:]
        return True

    def _execute(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Wraps a method that sends a statement."""
        fence = self._fence
        call = functools.partial(method, *arguments, **options)
        result = None
        # text is the SQL of a simple execute. For any other call it is the method's name, which never counts as a read.
        text = arguments[0] if name == "execute" and arguments and isinstance(arguments[0], str) else name
        # Send the statement unguarded if no block applies. Do so too for a read in a "handed back" SQLAlchemy session:
        # one that was made in a block which has since ended without losing its lease.
        if not fence.applies() or fence.is_handed_back() and effects.only_reads(text, fence.link.mysql):
            fence.note_unfenced_use(caller())  # caller() is the running task or thread
            self._note(text)
            result = call()
            return self if result is self._cursor else result
        sql, kind = self._classify(name, arguments, options)
        if kind in (Kind.COMMIT, Kind.ROLLBACK):
            result = fence.in_turn(self._end_transaction, sql, kind, call)
        # Send any other statement, with one exception: after the fence has rolled everything back, a savepoint's
        # release or rollback is skipped.
        elif kind is not Kind.SAVEPOINT_END or not fence.failure():
            # A statement that must go unguarded is passed as a SETTING, because the fence sends no guard before those.
            result = fence.in_turn(self._send, sql, Kind.SETTING if self._goes_unguarded(name, sql) else kind, call)
        return self if result is self._cursor else result

    def _execute_many(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Wraps executemany. In auto-commit mode, it runs each part of the batch (batch.py) in a transaction of its
        own."""
        fence = self._fence
        given = (*arguments, *(options[key] for key in ("query", "operation", *_BATCH_PARAMETERS) if key in options))
        # Split the batch only if the arguments are exactly a query and its rows, a block applies, and the connection is
        # in auto-commit mode. Otherwise send it in one piece.
        if not len(given) == len(arguments) + len(options) == 2 or not fence.applies() or not fence.autocommits():
            return self._execute(name, method, arguments, options)
        query, rows = given
        result = None
        total = 0
        for part in batch.parts(fence.link, self._text(query), rows):
            result = self._execute(name, method, (query, part), {})
            count = self.rowcount
            total = -1 if count is None or count < 0 else total + count  # -1 means unknown
        vars(self)["_results"] = [{"rowcount": total}]
        return total if isinstance(result, int) else result

    def _send(self, sql: str, kind: Kind, call: Callable[[], Any]) -> Any:
        """Passes a statement to the fence, which guards the transaction and then runs `call`. Returns the result of
        `call`."""
        def send(alone: bool) -> Iterator[Any]:
            self._note(sql)
            # Set _failed now, and clear it below once the statement and its commit have succeeded. With psycopg2 it
            # stays False, because its close would raise the error without the fence, too.
            vars(self)["_failed"] = alone and not self._fence.link.is_psycopg2()
            yield self._fence.link.complete(call) if alone else call()
            if alone and kind is Kind.OPAQUE and self._fence.link.mysql:
                self._read_results(sql)

        (result,) = self._fence.statement(sql, kind, send)
        vars(self)["_failed"] = False
        return result

    def _end_transaction(self, sql: str, kind: Kind, call: Callable[[], Any]) -> Any:
        """Sends a COMMIT or ROLLBACK that the job has written as SQL text, through the fence's commit or roll_back."""
        result = None

        def send() -> None:
            nonlocal result
            self._note(sql)
            try:
                result = self._fence.link.complete(call)
            finally:
                if not self._fence.link.in_transaction():
                    self._fence.link.note_end_by_text()  # some drivers don't notice that, and send no new BEGIN

        end = self._fence.commit if kind is Kind.COMMIT else self._fence.roll_back
        end(send, as_text=True)
        return result

    def _note(self, sql: str) -> None:
        """Called before each statement. It drops the saved results, and tells the fence if the statement may do more
        than read."""
        vars(self)["_results"] = ()
        if self._fence.has_only_read() and (not effects.only_reads(sql, self._fence.link.mysql) or self._is_server_side()):
            self._fence.note_more_than_reading()

    def _goes_unguarded(self, name: str, sql: str) -> bool:
        """Reports whether a statement must be sent without the guard: it can't write, and the guard would change its
        result.

        On PostgreSQL, those are statements that fail outside a transaction, such as LOCK in auto-commit mode. On MySQL,
        they are diagnostics, such as SHOW WARNINGS, which describe the previous statement. It raises if the fence's own
        statements would hide the diagnostics anyway."""
        fence = self._fence
        if name != "execute" or fence.failure():
            return False
        if not fence.link.mysql:
            # A server-side cursor needs a transaction unless it is WITH HOLD. psycopg reports that in `withhold`.
            # SQLAlchemy's asyncio cursors, which have `server_side` instead, are never WITH HOLD.
            may_hold = getattr(self._cursor, "withhold", not hasattr(self._cursor, "server_side"))
            declares_cursor = self._is_server_side() and not may_hold
            return fence.autocommits() and effects.fails_in_autocommit(sql, declares_cursor)
        if fence.is_guarded() or not effects.reads_diagnostics(sql):
            return False
        # Raise if the text does more than read a diagnostic, and so needs the guard. Also raise if the fence's own
        # COMMIT or ROLLBACK has followed the job's last statement (sent_last), which only FOUND_ROWS survives.
        if not effects.only_reads_diagnostics(sql) or fence.sent_last and "FOUND_ROWS" not in sql.upper():
            raise hidden_diagnostics(repr(sql[:60]))
        return True

    def _classify(self, name: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> tuple[str, Kind]:
        """Returns the SQL text and the Kind for a call of the cursor's method `name`. For methods such as callproc, the
        text is just the name."""
        mysql = self._fence.link.mysql
        if name not in ("execute", "executemany"):
            return name, Kind.OPAQUE if mysql else Kind.PLAIN
        sql = self._text(arguments[0] if arguments else next((options[key] for key in ("query", "operation") if key in options), ""))
        kind = classify_batch(sql, mysql) if name == "executemany" else classify(sql, mysql)
        if kind is Kind.UNFENCEABLE and mysql and name == "execute":
            kind = self._classify_with_use(sql)
        if kind in (Kind.PLAIN, Kind.AMBIGUOUS) and mysql and self._is_unbuffered():
            return sql, Kind.OPAQUE  # a deadlock may end the transaction while any row is fetched
        return sql, kind

    def _classify_with_use(self, sql: str) -> Kind:
        """Classifies an UNFENCEABLE text for MySQL again, ignoring any USE of the current database, which does nothing."""
        if not any(start.startswith("USE ") for start in first_words(sql, mysql=True)):
            return Kind.UNFENCEABLE
        if self._fence.failure():
            return Kind.PLAIN  # so that the statement gets the transaction's failure as its error
        sql = without_comments(sql, mysql=True)
        name = re.escape(self._fence.in_turn(self._fence.link.value, "SELECT DATABASE() LIMIT 1"))
        # Replace each USE of the current database, quoted or not, by DO 0, which does nothing.
        return classify(re.sub(rf"""(?i:\bUSE\b)\s*([`"]?){name}\1(?=[\s;/#]|$)""", "DO 0", sql, flags=re.ASCII), mysql=True)

    def _text(self, sql: Any) -> str:
        """Returns the text of a query in any form that the drivers accept."""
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
        return bool(getattr(cursor, "server_side", False)) or type(cursor).__name__.startswith("SS")  # as in SSCursor

    def _read_results(self, sql: str) -> None:
        """Reads and saves all results of a MySQL statement that runs alone. Raises CannotFence if one of them has rows.

        MySQL accepts the fence's COMMIT only after all results have been read, and some drivers drop them in order to
        send it."""
        statements = len(first_words(sql, mysql=True))
        results = []
        more = True
        while more:
            if self._cursor.description:
                self._cursor.close()  # discard the rows, or mysqlclient couldn't roll back
                raise CannotFence(f"can't fence {sql[:60]!r} in auto-commit mode, because its rows would arrive after the commit: run it in a transaction")
            results.append({name: getattr(self._cursor, name, None) for name in _RESULT_ATTRIBUTES})
            # Count the statements too, because nextset always returns None on SQLAlchemy's asyncio cursors.
            more = self._cursor.nextset() or len(results) < statements
        vars(self)["_results"] = results

    def _copy(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Wraps psycopg's copy. Its `with` block counts as one statement."""
        def block() -> Iterator[Any]:
            with method(*arguments, **options) as copy:
                yield copy

        return contextlib.contextmanager(self._stream)(name, block, (), {})

    def _stream(self, name: str, method: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Iterator[Any]:
        """Wraps a method that yields rows, such as psycopg's stream. The statement lasts until the iteration ends.

        Only its start holds the connection's lock (Fence.in_turn), because the job may never finish the iteration. In
        auto-commit mode, the fence refuses other statements until then."""

        def send(alone: bool) -> Generator[Any]:
            self._note(name)
            yield None  # signals that the guard has run; in_turn below consumes this item
            yield from method(*arguments, **options)

        sql = self._text(arguments[0]) if arguments else name
        rows = self._fence.statement(sql, Kind.PLAIN, send) if self._fence.applies() else send(False)
        with contextlib.closing(rows):
            self._fence.in_turn(next, rows)
            yield from rows


def hidden_diagnostics(what: str) -> RuntimeError:
    """Returns the error for a MySQL diagnostic, such as SHOW WARNINGS, that would describe the fence's own statement."""
    return RuntimeError(
        f"can't fence {what}, because it would describe a statement of the fence instead of yours: "
        "run it in a transaction, right after your statement, or use the cursor's rowcount and lastrowid"
    )


# The methods of the drivers' cursors that may talk to the server, each with its wrapper.
_WRAPPERS: dict[str, Callable[..., Any]] = {
    **dict.fromkeys(("execute", "callproc", "copy_expert", "copy_from", "copy_to"), FencedCursor._execute),
    **dict.fromkeys(("fetchone", "fetchmany", "fetchall", "scroll"), FencedCursor._fetch),
    "executemany": FencedCursor._execute_many,
    "nextset": FencedCursor._next_set,
    "copy": FencedCursor._copy,
    "stream": FencedCursor._stream,
}


class NoCursor:
    """A substitute cursor for a transaction that the fence has rolled back, whose connection may be closed.

    The fence refuses each statement of that transaction before it gets here."""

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

"""Follows the transactions of one connection, and guards those that begin in a fenced block."""

from __future__ import annotations

import abc
import asyncio
import contextlib
import copy
import dataclasses
import os
import threading
import weakref
from collections.abc import Callable, Hashable, Iterator
from typing import Any, TypeVar

from .._errors import Error, GuardSetupError, StaleToken, log
from . import scope as _scope
from .link import Link
from .refusal import causes, message, mysql_number, refusal, sqlstate
from .scope import Scope
from .snapshot import Snapshot
from .statements import Kind

T = TypeVar("T")

_MYSQL_READ_ONLY = 1792
_POSTGRES_NOT_IN_A_TRANSACTION = "25001"

_fences: weakref.WeakValueDictionary[int, Fence] = weakref.WeakValueDictionary()


def caller() -> object:
    """The running task, or else the thread."""
    loop = asyncio._get_running_loop()
    return loop and asyncio.current_task(loop) or threading.current_thread()


@dataclasses.dataclass
class _Transaction:
    scopes: tuple[Scope, ...]  # none if it began outside them
    owner: weakref.ref[object] | None  # the task or thread that began it, if that is known
    pid: int  # of the process that may end it
    guarded: bool = False
    adopted: bool = False  # it was open before the fence saw it, so the guard may be inside a savepoint
    explicit: bool = False  # the job has sent BEGIN in auto-commit mode
    isolation: str = ""  # MySQL's last SET TRANSACTION
    snapshot: Snapshot = dataclasses.field(default_factory=Snapshot)
    failure: Exception | None = None  # it was rolled back, and this is what further statements and the commit raise

    def is_callers(self) -> bool:
        return self.owner is not None and self.owner() is caller()


class Fence(abc.ABC):
    """An adapter tells it about each statement, commit and rollback. handle is the ORM's object for the connection."""

    def __init__(self, key: Hashable, handle: object, link: Link, inherited: tuple[Scope, ...] = ()) -> None:
        self.link = link
        self._key = key
        self._handle = weakref.ref(handle)  # the pool takes back a handle that nobody refers to
        self._inherited = inherited
        self._transaction: _Transaction | None = None
        _fences[id(self)] = self

    @abc.abstractmethod
    def _is_attached(self, handle: Any) -> bool:
        """Whether the handle still has this connection."""

    @abc.abstractmethod
    def _discard(self, handle: Any) -> None:
        """Keeps the ORM from using the connection again, which has been closed."""

    def scopes(self) -> tuple[Scope, ...]:
        return _scope.current(self._key, self._inherited)

    def applies(self) -> bool:
        return bool(self._transaction and self._transaction.scopes or self.scopes())

    def in_transaction(self) -> bool:
        return self._transaction is not None

    def failure(self) -> Exception | None:
        """Why the open transaction was rolled back, if it was."""
        return copy.copy(self._transaction.failure) if self._transaction and self._transaction.failure else None

    def note_unfenced_use(self, owner: object) -> None:
        """Remembers a transaction that begins outside the scopes. It is too late to guard that."""
        if self._transaction is None and not self.link.autocommits():
            self._transaction = _Transaction((), weakref.ref(owner) if owner else None, os.getpid())

    def forget_unfenced_use(self) -> None:
        """Lets the next statement adopt a transaction in which only the ORM's listeners have run."""
        if self._transaction and not self._transaction.scopes:
            self._transaction = None

    def note_earlier_begin(self, scopes: tuple[Scope, ...]) -> None:
        """Takes on a transaction that the ORM began in some scopes, before it had a connection. It fails if one of them has ended."""
        ended = tuple(scope for scope in scopes if scope.ended and scope.database.key == self._key)
        if ended and self._transaction is None:
            self._transaction = _Transaction(ended, weakref.ref(caller()), os.getpid())

    def is_guarded(self) -> bool:
        """Whether the open transaction has been guarded for all scopes that apply here, and a plain statement needs no other check."""
        transaction = self._transaction
        return bool(transaction and transaction.snapshot.settled and transaction.scopes == self.scopes() and self._is_guarded(transaction))

    def run_guarded(self, send: Callable[..., T], arguments: tuple[Any, ...], options: dict[str, Any]) -> T:
        """Sends a plain statement while is_guarded holds. It costs less than the method statement."""
        transaction = self._transaction
        assert transaction
        self._check(transaction)
        try:
            return send(*arguments, **options)
        except BaseException as error:
            self._handle_error(transaction, error, alone=False)
            raise

    @contextlib.contextmanager
    def statement(self, sql: str, kind: Kind) -> Iterator[bool]:
        """Surrounds a statement. It yields True if the statement gets a transaction of its own."""
        if kind is Kind.UNFENCEABLE:
            raise RuntimeError(
                f"can't fence {sql[:60]!r}, because it ends the transaction, runs outside it, or switches the database. "
                "Send COMMIT and ROLLBACK on their own, and write database.table instead of USE. "
                "Run anything else between transactions, in 'with fencepost.unfenced():'"
            )
        transaction = self._join_or_begin()
        try:
            self._check(transaction)
            needs_guard = kind not in (Kind.SETTING, Kind.BEGIN)
            alone = needs_guard and self._autocommits(transaction)
            if transaction.guarded and self.link.has_left_transaction():
                transaction.guarded = False
                transaction.snapshot = Snapshot()
            if alone or needs_guard and not transaction.guarded:
                self._guard(transaction, sql, kind, begin=alone or transaction.explicit and self.link.in_transaction() is False)
            if transaction.guarded:
                self._check_lock(transaction, sql, alone)
            if kind in (Kind.OPAQUE, Kind.AMBIGUOUS):
                transaction.guarded = False  # guarding again is harmless if the transaction goes on
            try:
                yield alone
                if alone:
                    self._check(transaction)
                    self.link.commit()
            except BaseException as error:
                self._handle_error(transaction, error, alone)
                raise
            self._note(transaction, sql, kind)
        finally:
            if self._autocommits(transaction):
                self._transaction = None

    def commit(self, commit: Callable[[], object]) -> None:
        """Calls the ORM's commit, or else rolls back and raises. Either way, the transaction is over."""
        transaction = self._transaction
        try:
            if transaction and not transaction.scopes and self.scopes():
                self._abort(transaction, _began_outside())
                raise _began_outside()
            if not transaction or not transaction.scopes:
                commit()
                return
            self._check(transaction)
            try:
                if transaction.explicit:
                    self.link.commit()
                else:
                    commit()
            except BaseException as error:
                self._handle_error(transaction, error, alone=False)
                raise
        finally:
            self._transaction = None

    def roll_back(self, roll_back: Callable[[], object]) -> None:
        """The rollback of a fenced transaction raises nothing, so that it doesn't hide the error that has caused it."""
        transaction = self._transaction
        self._transaction = None
        if transaction and transaction.scopes:
            self._roll_back(transaction)
        else:
            roll_back()

    def _autocommits(self, transaction: _Transaction) -> bool:
        return not transaction.explicit and self.link.autocommits()

    def _is_guarded(self, transaction: _Transaction) -> bool:
        """The job may have ended the transaction through the driver's own connection."""
        return transaction.guarded and not self.link.has_left_transaction()

    def _join_or_begin(self) -> _Transaction:
        scopes = self.scopes()
        if self._transaction:
            if any(scope not in self._transaction.scopes for scope in scopes):
                self._check(self._transaction)  # rolls back one that a former block has left open
                raise _began_outside()
            return self._transaction
        if not scopes:
            raise RuntimeError("the fenced block has ended in another thread as this statement began: finish the work inside the block")
        is_open = bool(self.link.in_transaction())  # as after a pool's listener has sent a statement
        if is_open and self.link.autocommits():
            raise _began_outside()
        if not all(scope.guard.concurrent for scope in scopes) and has_open_transaction(self._key):
            raise GuardSetupError(
                "a second transaction would wait for this job's first one, because fencepost_guard_concurrent is missing or not granted. "
                "Install it by running 'fencepost guard sql' again"
            )
        self._transaction = _Transaction(scopes, weakref.ref(caller()), scopes[0].grant.pid, adopted=is_open)
        return self._transaction

    def _check(self, transaction: _Transaction) -> None:
        if transaction.failure:
            raise copy.copy(transaction.failure)
        try:
            for scope in transaction.scopes:
                scope.check()
        except (Error, RuntimeError) as error:
            self._abort(transaction, error)
            raise

    def _guard(self, transaction: _Transaction, sql: str, kind: Kind, begin: bool) -> None:
        for scope in transaction.scopes:
            try:
                if scope is transaction.scopes[0]:
                    if begin:
                        self.link.run("BEGIN")
                    if transaction.snapshot.postpones_guard(self.link, sql, kind):
                        return
                if not self._call_guard(transaction, scope):
                    break
            except BaseException as error:
                disconnected = self.link.was_disconnected_by(error)
                self._abort(transaction, _rolled_back(error), disconnected)
                refused = scope.refused(error) or (_find_stale(transaction) if disconnected else None)
                if refused:
                    transaction.failure = copy.copy(refused)
                    raise refused from error
                raise
        transaction.guarded = True
        self.link.watch_transaction()

    def _check_lock(self, transaction: _Transaction, sql: str, alone: bool) -> None:
        try:
            transaction.snapshot.check_lock(self.link, sql)
        except RuntimeError as error:
            self._abort(transaction, error)  # a job that swallows the error must not go on without its lock
            raise
        except BaseException as error:
            self._handle_error(transaction, error, alone)
            raise

    def _call_guard(self, transaction: _Transaction, scope: Scope) -> bool:
        """False: MySQL has refused the guard because the transaction is read-only, so it needs none."""
        try:
            scope.guard.call(self.link)
        except Exception as error:
            if not self.link.mysql or mysql_number(error) != _MYSQL_READ_ONLY:
                raise
            self.link.run("ROLLBACK")  # a failed guard may have replaced the transaction
            if transaction.isolation:
                self.link.run(transaction.isolation)
            self.link.run("START TRANSACTION READ ONLY")
            return False
        return True

    def _handle_error(self, transaction: _Transaction, error: BaseException, alone: bool) -> None:
        """Handles an error of the job's statement or commit, and raises a better one if there is any."""
        if transaction.failure:
            return
        refused = refusal(error)
        disconnected = self.link.was_disconnected_by(error)
        if refused or disconnected or alone:
            self._abort(transaction, _rolled_back(error), disconnected)
        elif self.link.mysql and not _keeps_transaction(error):
            transaction.guarded = False  # after a deadlock, for example, the next statement begins a new transaction
        if disconnected or isinstance(refused, StaleToken):  # the job's own guard call may have used another token
            refused = _find_stale(transaction) or refused
        if refused:
            transaction.failure = copy.copy(refused)
            raise copy.copy(refused) from error
        if alone and sqlstate(error) == _POSTGRES_NOT_IN_A_TRANSACTION:
            raise RuntimeError(f"{message(error)}, so it can't be fenced: run it in 'with fencepost.unfenced():'") from error

    def _note(self, transaction: _Transaction, sql: str, kind: Kind) -> None:
        transaction.snapshot.note_sent(self.link, sql)
        if kind is Kind.BEGIN:
            transaction.explicit = self.link.autocommits()
            transaction.guarded = False  # MySQL has committed the transaction that was open
        elif kind is Kind.SAVEPOINT_END and transaction.adopted:
            transaction.guarded = False
        elif kind is Kind.SETTING and sql.upper().split()[:3] == ["SET", "TRANSACTION", "ISOLATION"]:
            transaction.isolation = sql

    def _abort(self, transaction: _Transaction, failure: Exception, disconnected: bool = False) -> None:
        transaction.failure = copy.copy(failure)  # without the traceback, which refers to the handle
        self._roll_back(transaction, disconnected)

    def _roll_back(self, transaction: _Transaction, disconnected: bool = False) -> None:
        handle = self._handle()
        if handle is None or transaction.pid != os.getpid():  # a forked child shares its parent's socket
            return
        if not disconnected and not self.link.is_closed():
            with contextlib.suppress(Exception):  # closing the connection rolls back, too
                self.link.roll_back()
                return
        with contextlib.suppress(Exception):
            self.link.dbapi.close()
        self._discard(handle)


def _open_transactions(key: Hashable) -> Iterator[tuple[Fence, _Transaction]]:
    for reference in _fences.valuerefs():
        fence = reference()
        if fence is None or fence._key != key:
            continue
        transaction = fence._transaction
        handle = fence._handle()
        if transaction and handle is not None and fence._is_attached(handle):
            yield fence, transaction


def has_open_transaction(key: Hashable) -> bool:
    """Whether the caller is in a transaction on a database."""
    own = (transaction for _, transaction in _open_transactions(key) if transaction.is_callers())
    return any(transaction.pid == os.getpid() and not _is_of_another_job(transaction) for transaction in own)


def _is_of_another_job(transaction: _Transaction) -> bool:
    """A worker thread can begin a transaction in one request's session, and then serve another request.

    Such a transaction still counts under the exclusive guard, where the worker could wait for it."""
    if not transaction.scopes:
        return False
    entered = _scope.entered()
    return all(scope.carried and scope.guard.concurrent and not scope.ended and scope not in entered for scope in transaction.scopes)


def is_in_use_by_others(scope: Scope) -> bool:
    """Whether another task or thread has an open transaction in the scope."""
    return any(scope in transaction.scopes and not transaction.is_callers() for _, transaction in _open_transactions(scope.database.key))


def is_in_use(scope: Scope) -> bool:
    """Whether any task or thread has an open transaction in the scope."""
    fences = (reference() for reference in _fences.valuerefs())
    transactions = (fence._transaction for fence in fences if fence)
    return any(transaction and scope in transaction.scopes for transaction in transactions)


def abort_open_transactions(scope: Scope) -> None:
    """Frees the locks that the caller has left behind in an ended scope. Other tasks roll back when they next use their connection."""
    for fence, transaction in _open_transactions(scope.database.key):
        if scope in transaction.scopes and transaction.is_callers():
            with contextlib.suppress(Error, RuntimeError):
                fence._check(transaction)


def _find_stale(transaction: _Transaction) -> StaleToken | None:
    """Asks the guard on a new connection whether a successor is why the transaction has ended. Returns the StaleToken, if so."""
    for scope in transaction.scopes:
        try:
            with _scope.unfenced(), scope.database.connect_apart() as link:
                scope.guard.call_alone(link)
        except Exception as error:  # noqa: BLE001 - the job gets the first error instead
            refused = scope.refused(error)
            if isinstance(refused, StaleToken):
                return refused
            log.info("checking the token of lease %s after a database error failed: %s", scope.grant.name, error)
    return None


def _keeps_transaction(error: BaseException) -> bool:
    """Whether MySQL has surely undone only the statement."""
    return mysql_number(error) == _MYSQL_READ_ONLY or type(causes(error)[-1]).__name__ == "IntegrityError"


def already_in_transaction() -> RuntimeError:
    return RuntimeError(
        "a fenced block can't begin inside an open transaction: commit it or roll it back first, or begin the transaction inside the block. "
        "If this is a test in Django's TestCase, use TransactionTestCase"
    )


def _began_outside() -> RuntimeError:
    return RuntimeError("this transaction began outside the fenced block, so it is not guarded: commit it or roll it back before the block")


def _rolled_back(error: BaseException) -> RuntimeError:
    return RuntimeError(f"this transaction was rolled back after an earlier error: {type(error).__name__}: {message(error)}")

"""Follows the transactions of one connection, and guards those that begin in a fenced block."""

from __future__ import annotations

import abc
import copy
import os
import threading
import weakref
from collections.abc import Callable, Generator, Hashable, Iterator
from typing import Any, TypeVar

from .._errors import Error, GuardSetupError, StaleToken, log
from .._runtime.clock import monotonic
from . import diagnosis, sessiontext
from . import scope as _scope
from .discard import is_tainted
from .link import Link
from .refusal import causes, is_from_driver, message, mysql_number, refusal, sqlstate
from .scope import Scope
from .snapshot import Snapshot
from .statements import Kind
from .tasklock import TaskLock
from .transaction import Transaction, caller

T = TypeVar("T")

_MYSQL_READ_ONLY = 1792
_POSTGRES_ALREADY_FAILED = "25P02"
_POSTGRES_NOT_IN_A_TRANSACTION = "25001", "2D000"  # such as VACUUM; a procedure that commits
_PIPELINE_IS_NOT_ATOMIC = "The fence has committed the earlier statements of this pipeline one by one. To undo them together, run it in a transaction"

_fences: weakref.WeakValueDictionary[int, Fence] = weakref.WeakValueDictionary()


class CannotFence(RuntimeError):
    """Raised when a statement's results show that it can't be fenced. It has already run, so it must be rolled back."""


class Fence(abc.ABC):
    """An adapter tells it about each statement, commit and rollback. handle is the ORM's object for the connection."""

    def __init__(self, key: Hashable, handle: object, link: Link, inherited: tuple[Scope, ...] = ()) -> None:
        self.link = link
        self.sent_last = False  # the fence has ended a transaction of its own since the job's last statement
        self._idle_limit = ""  # its description, once it has ended the session
        self._key = key
        self._handle = weakref.ref(handle)  # the pool takes back a handle that nobody refers to
        self._inherited = inherited
        self._transaction: Transaction | None = None
        self._turn: threading.RLock | TaskLock = threading.RLock() if link.dbapi is link.driver else TaskLock(link.dbapi)  # see in_turn
        _fences[id(self)] = self

    @abc.abstractmethod
    def _is_attached(self, handle: Any) -> bool:
        """Reports whether the handle still uses this fence's connection."""

    @abc.abstractmethod
    def _discard(self, handle: Any) -> None:
        """Keeps the ORM from reusing the connection, which the fence has closed or found dead."""

    def _is_implicit(self) -> bool:
        """Whether the ORM is known to have begun the transaction by itself, as a job's session does to load an attribute."""
        return False

    def _may_suspend(self) -> bool:
        """False if the ORM has more to do in this transaction."""
        return True

    def _expire_loaded(self) -> None:
        """Makes the ORM reload the objects that it has loaded in a suspended transaction."""

    def scopes(self) -> tuple[Scope, ...]:
        return _scope.current(self._key, self._inherited)

    def applies(self) -> bool:
        self._resume()
        transaction = self._transaction
        return bool(transaction and transaction.scopes or self.scopes())

    def is_handed_back(self) -> bool:
        """Whether only a session brings scopes here, and they have ended without a loss. It may then read, but not write."""
        if self._transaction and self._transaction.scopes or _scope.current(self._key, self._inherited):
            return False
        return all(scope.ended and not scope.grant.was_lost() for scope in self.scopes())

    def in_transaction(self) -> bool:
        return self._transaction is not None

    def autocommits(self) -> bool:
        transaction = self._transaction
        return not (transaction and transaction.explicit) and self.link.autocommits()

    def failure(self) -> Exception | None:
        """Why the open transaction was rolled back, if it was."""
        transaction = self._transaction
        if not transaction or not transaction.failure or self.autocommits():  # there, it concerns only the statement that has failed
            return None
        return copy.copy(transaction.failure)

    def in_turn(self, function: Callable[..., T], *arguments: Any) -> T:
        """Keeps the threads or tasks that share a connection in auto-commit mode out of each other's transactions."""
        if not self.link.autocommits():
            return function(*arguments)
        with self._turn:
            return function(*arguments)

    def note_unfenced_use(self, owner: object) -> None:
        """Remembers a transaction that begins outside the scopes. It is too late to guard that."""
        self.sent_last = False
        if self._transaction is None and not self.link.autocommits():
            only_read = self._is_implicit() and not self.link.in_transaction()
            self._transaction = Transaction((), weakref.ref(owner) if owner else None, os.getpid(), only_read=only_read)

    def has_only_read(self) -> bool:
        return bool(self._transaction and self._transaction.only_read)

    def note_more_than_reading(self) -> None:
        if self._transaction:
            self._transaction.only_read = False

    def forget_unfenced_use(self) -> None:
        """Lets the next statement adopt a transaction in which only the ORM's listeners have run."""
        if self._transaction and not self._transaction.scopes:
            self._transaction = None

    def note_earlier_begin(self, scopes: tuple[Scope, ...]) -> None:
        """Takes on a transaction that the ORM began in some scopes, before it had a connection. It fails if one of them has ended."""
        ended = tuple(scope for scope in scopes if scope.ended and scope.database.key == self._key)
        if ended and self._transaction is None:
            self._transaction = Transaction(ended, weakref.ref(caller()), os.getpid())

    def is_guarded(self) -> bool:
        """Whether the open transaction has been guarded for all scopes that apply here, and a plain statement needs no other check."""
        transaction = self._transaction
        if not transaction or transaction.ours or not transaction.snapshot.settled:
            return False
        return transaction.scopes == self.scopes() and self._is_guarded(transaction)

    def run_guarded(self, sql: str, send: Callable[..., T], arguments: tuple[Any, ...], options: dict[str, Any]) -> T:
        """Sends a plain statement while is_guarded holds. It costs less than the method statement."""
        transaction = self._transaction
        assert transaction
        self._note_session_change(transaction, sql)
        self._check(transaction)
        try:
            return send(*arguments, **options)
        except BaseException as error:
            self._handle_error(transaction, error, alone=False)
            raise

    def statement(self, sql: str, kind: Kind, send: Callable[[bool], Iterator[T]]) -> Generator[T, None, None]:
        """Yields what send yields. That sends a statement, and is told whether it has a transaction of its own.

        A signal's exception can come between any two steps. So this is no context manager, whose exit could be skipped."""
        self._check_fenceable(sql, kind)
        transaction = self._join_or_begin()
        try:
            try:
                self._transaction = transaction
                yield from self._send(transaction, sql, kind, send)
            except BaseException as error:
                self._finish(transaction, error)
                raise
            self._finish(transaction, None)
        except BaseException as error:
            self._finish(transaction, error)  # the first attempt may have been interrupted
            raise

    def commit(self, commit: Callable[[], object], as_text: bool = False) -> None:
        """Calls the ORM's commit, or else rolls back and raises. Either way, the transaction is over."""
        self._check_not_busy()
        self._resume()
        transaction = self._transaction
        if not as_text:
            self.link.ended_by_text = False
        try:
            if transaction and not transaction.scopes and self.scopes() and not self.is_handed_back():
                self._abort(transaction, _began_outside())
                raise _began_outside()
            if not transaction or not transaction.scopes:
                commit()
                return
            try:
                self._check(transaction)
                if transaction.explicit and not as_text:
                    self.link.commit()
                else:
                    commit()
            except BaseException as error:
                self._handle_error(transaction, error, alone=False)
                if not transaction.failure and not is_from_driver(error):
                    self._roll_back(transaction, error)
                raise
        finally:
            self._transaction = None

    def roll_back(self, roll_back: Callable[[], object], as_text: bool = False) -> None:
        """Raises nothing that the fence has caused, which would hide the reason for the rollback."""
        transaction = self._transaction
        self._transaction = None
        if not as_text:
            self.link.ended_by_text = False
        if not transaction or not transaction.scopes:
            if not self.link.abandoned or not self.link.autocommits():
                roll_back()
            return
        if transaction.ours or not transaction.may_go_on() or transaction.explicit and not as_text:
            self._abort(transaction, RuntimeError("this fenced transaction was rolled back"))
            return
        try:
            roll_back()
        except BaseException as error:
            if not is_from_driver(error):
                self._roll_back(transaction, error)
                raise
            if not self.link.was_disconnected_by(error) or not (self._diagnose(transaction, error) or self._idle_limit):
                raise
            self._roll_back(transaction, error)

    def explain(self, error: BaseException) -> None:
        """Takes an error from between statements, as from fetching rows. It amends that, or raises a better one."""
        transaction = self._transaction
        if transaction and transaction.scopes and is_from_driver(error) and self.link.was_disconnected_by(error):
            self._handle_error(transaction, error, alone=False)
        _append(error, self._idle_limit)

    def _check_fenceable(self, sql: str, kind: Kind) -> None:
        self._check_not_busy()
        if kind is Kind.UNFENCEABLE:
            raise RuntimeError(
                f"can't fence {sql[:60]!r}, because it ends the transaction, runs outside it, or switches the database. "
                "Send COMMIT and ROLLBACK on their own, and write database.table instead of USE. "
                "Run anything else between transactions, in 'with fencepost.unfenced():'"
            )

    def _check_not_busy(self) -> None:
        """A second statement's COMMIT would leave the rest of the first one unguarded."""
        if self._transaction and self._transaction.ours:
            raise RuntimeError(
                "can't fence two statements at once on a connection in auto-commit mode: "
                "finish the first one, use another connection, or run both in a transaction"
            )

    def _send(self, transaction: Transaction, sql: str, kind: Kind, send: Callable[[bool], Iterator[T]]) -> Iterator[T]:
        self._prepare(transaction, sql, kind)
        alone = transaction.ours
        self.sent_last = alone
        try:
            try:
                yield from send(alone)
            except BaseException as error:
                if alone and self._keeps_partial_work(transaction, error):
                    self._commit_ours(transaction)
                if alone and self.link.in_pipeline():
                    _append(error, _PIPELINE_IS_NOT_ATOMIC)
                raise
            if alone:
                self._commit_ours(transaction)
        except BaseException as error:
            self._handle_error(transaction, error, alone)
            raise
        self._note(transaction, sql, kind)

    def _prepare(self, transaction: Transaction, sql: str, kind: Kind) -> None:
        """Sends what has to precede a statement."""
        self._note_session_change(transaction, sql)
        self._check(transaction)
        needs_guard = kind not in (Kind.SETTING, Kind.BEGIN)
        transaction.ours = needs_guard and self.autocommits()
        if transaction.guarded and self.link.has_left_transaction():
            transaction.guarded = False
            transaction.snapshot = Snapshot()
        if transaction.ours or needs_guard and not transaction.guarded:
            self._guard(transaction, sql, kind, begin=transaction.ours or transaction.explicit and self.link.in_transaction() is False)
        if transaction.guarded:
            self._check_lock(transaction, sql, transaction.ours)
        if kind in (Kind.OPAQUE, Kind.AMBIGUOUS):
            transaction.guarded = False  # guarding again is harmless if the transaction goes on

    def _keeps_partial_work(self, transaction: Transaction, error: BaseException) -> bool:
        """In auto-commit mode, a batch or a procedure that stops halfway keeps whatever the server has not undone."""
        if isinstance(error, GeneratorExit):  # the job has left its loop over the rows, and expects no error
            return True
        if isinstance(error, CannotFence) or refusal(error) or self.link.is_asyncpg():  # which would undo its batch itself
            return False
        return transaction.may_go_on() and self.link.is_usable_after(error)

    def _commit_ours(self, transaction: Transaction) -> None:
        self._check(transaction)
        transaction.guarded = False
        self.link.commit()
        transaction.ours = False

    def _finish(self, transaction: Transaction, error: BaseException | None) -> None:
        """Leaves no transaction of the fence open. It can be repeated."""
        if transaction.ours:
            self._roll_back(transaction, error)
        if self._transaction is transaction and self.autocommits():
            self._transaction = None

    def _resume(self) -> None:
        """Lets a new transaction take the place of a suspended one, unless the caller may be left over from its block."""
        transaction = self._transaction
        if not transaction or not transaction.suspended or is_tainted(self.link.driver):
            return
        scopes = _scope.in_context(self._key)
        is_later_block = any(scope not in transaction.scopes for scope in scopes)
        if not transaction.scopes or is_later_block or self._is_implicit() and transaction.is_callers():
            self._transaction = None
            self._check_out_again()

    def _check_out_again(self) -> None:
        """Called by _resume. It replaces the scopes inherited at checkout, if only the suspended transaction has kept
        the connection out of the pool."""

    def _is_guarded(self, transaction: Transaction) -> bool:
        """The job may have ended the transaction through the driver's own connection."""
        return transaction.guarded and not self.link.has_left_transaction()

    def _join_or_begin(self) -> Transaction:
        scopes = self.scopes()
        if self._transaction:
            if any(scope not in self._transaction.scopes for scope in scopes):
                self._check(self._transaction)  # rolls back one that a former block has left open
                if self.is_handed_back():
                    scopes[0].check()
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
        return Transaction(scopes, weakref.ref(caller()), scopes[0].grant.pid, adopted=is_open, only_read=not is_open)

    def _check(self, transaction: Transaction) -> None:
        """Raises if the job's statement or commit is refused."""
        for scope in transaction.scopes:
            try:
                scope.check()
            except (Error, RuntimeError) as error:
                if not transaction.failure:
                    self._abort(transaction, error)
                self._note_refusal(transaction)
                break
        if transaction.failure:
            raise copy.copy(transaction.failure)

    def _note_refusal(self, transaction: Transaction) -> None:
        for scope in transaction.scopes:
            scope.note_refusal()

    def _note_session_change(self, transaction: Transaction, sql: str) -> None:
        if sessiontext.changes_session(sql, self.link.mysql):
            for scope in transaction.scopes:
                scope.connections.add(self.link.driver)

    def _guard(self, transaction: Transaction, sql: str, kind: Kind, begin: bool) -> None:
        started = monotonic()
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
                if is_from_driver(error) and self.link.was_disconnected_by(error):
                    self._handle_disconnect(transaction, error)
                    raise
                if sqlstate(error) == _POSTGRES_ALREADY_FAILED and not transaction.ours:
                    raise  # a setting has failed, and the job's statement would get the same error
                self._abort(transaction, _rolled_back(error), error)
                if refused := scope.refused(error):
                    transaction.failure = copy.copy(refused)
                    raise refused from error
                raise
        if not self.link.mysql and self.link.in_transaction() is False:
            failure = RuntimeError("can't fence this statement, because the driver has missed the end of a transaction, and begins no new one: roll back first")
            self._abort(transaction, failure)
            raise failure
        transaction.guarded = True
        transaction.guarded_at = transaction.guarded_at or started
        self.link.watch_transaction()

    def _check_lock(self, transaction: Transaction, sql: str, alone: bool) -> None:
        try:
            transaction.snapshot.check_lock(self.link, sql)
        except RuntimeError as error:
            self._abort(transaction, error)  # a job that swallows the error must not go on without its lock
            raise
        except BaseException as error:
            self._handle_error(transaction, error, alone)
            raise

    def _call_guard(self, transaction: Transaction, scope: Scope) -> bool:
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

    def _handle_error(self, transaction: Transaction, error: BaseException, alone: bool) -> None:
        """Handles an error of the job's statement or commit, and raises a better one if there is any."""
        if transaction.failure:
            return
        disconnected = self.link.was_disconnected_by(error)
        if disconnected and is_from_driver(error):
            self._handle_disconnect(transaction, error)
            return
        refused = refusal(error)
        if refused or disconnected or transaction.ours:
            self._abort(transaction, _rolled_back(error), error)
        elif self.link.mysql and not _keeps_transaction(error):
            transaction.guarded = False  # after a deadlock, for example, the next statement begins a new transaction
        if isinstance(refused, StaleToken):  # the job's own guard call may have used another token
            refused = diagnosis.find_stale(transaction.scopes) or refused
        if refused:
            transaction.failure = copy.copy(refused)
            raise copy.copy(refused) from error
        if alone and sqlstate(error) in _POSTGRES_NOT_IN_A_TRANSACTION:
            raise RuntimeError(f"{message(error)}, so it can't be fenced: run it in 'with fencepost.unfenced():'") from error

    def _handle_disconnect(self, transaction: Transaction, error: BaseException) -> None:
        """Unless the token is stale, a dead connection is left to the ORM, as without the fence."""
        if not self.link.is_dead():
            self._abort(transaction, _rolled_back(error), error)
        transaction.guarded = False
        transaction.ours = False
        if stale := self._diagnose(transaction, error):
            self._abort(transaction, stale, error)
            raise stale from error
        _append(error, self._idle_limit)

    def _diagnose(self, transaction: Transaction, error: BaseException) -> StaleToken | None:
        ended_at = monotonic()
        stale = diagnosis.find_stale(transaction.scopes)
        if not stale and not self.link.mysql and transaction.guarded_at:
            self._idle_limit = diagnosis.find_idle_limit(transaction.scopes[0], error, ended_at - transaction.guarded_at)
            transaction.guarded_at = None
            if self._idle_limit:
                log.warning("a database session has ended: %s", self._idle_limit)
        return stale

    def _note(self, transaction: Transaction, sql: str, kind: Kind) -> None:
        transaction.snapshot.note_sent(self.link, sql)
        if kind is Kind.BEGIN:
            transaction.explicit = self.link.autocommits()
            transaction.guarded = False  # MySQL has committed the transaction that was open
        elif kind is Kind.SAVEPOINT_END and transaction.adopted:
            transaction.guarded = False
        elif kind is Kind.SETTING and sql.upper().split()[:3] == ["SET", "TRANSACTION", "ISOLATION"]:
            transaction.isolation = sql

    def _abort(self, transaction: Transaction, failure: Exception, cause: BaseException | None = None) -> None:
        transaction.failure = copy.copy(failure)  # without the traceback, which refers to the handle
        transaction.suspended = False
        self._roll_back(transaction, cause)

    def _roll_back(self, transaction: Transaction, cause: BaseException | None = None) -> None:
        handle = self._handle()
        if handle is not None and transaction.pid == os.getpid():  # a forked child shares its parent's socket
            self.link.roll_back_or_close(cause)
            if self.link.abandoned:
                self._discard(handle)
        transaction.ours = False


def _open_transactions(key: Hashable) -> Iterator[tuple[Fence, Transaction]]:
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
    own = (transaction for fence, transaction in _open_transactions(key) if transaction.is_callers() and not _gives_way(fence, transaction))
    return any(transaction.pid == os.getpid() and not _is_of_another_job(transaction) for transaction in own)


def _can_suspend(fence: Fence, transaction: Transaction) -> bool:
    return transaction.only_read and not transaction.ours and not transaction.failure and fence._may_suspend()


def _gives_way(fence: Fence, transaction: Transaction) -> bool:
    """Whether a block may begin although the ORM has this transaction open."""
    return transaction.suspended or not transaction.scopes and _can_suspend(fence, transaction)


def _suspend(fence: Fence, transaction: Transaction) -> None:
    if not transaction.suspended:
        transaction.guarded = False
        fence._roll_back(transaction)
        transaction.suspended = True


def suspend_reads(key: Hashable, task: object) -> None:
    """Ends the transactions in which the caller has only read, so that its next block sees current data."""
    for fence, transaction in _open_transactions(key):
        if transaction.is_callers(task) and _gives_way(fence, transaction):
            _suspend(fence, transaction)
            fence._expire_loaded()


def _is_of_another_job(transaction: Transaction) -> bool:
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
    """Whether any task or thread has an open transaction in the scope, or a suspended one."""
    fences = (reference() for reference in _fences.valuerefs())
    transactions = (fence._transaction for fence in fences if fence)
    return any(transaction and (scope in transaction.scopes or transaction.suspended) for transaction in transactions)


def abort_open_transactions(scope: Scope, task: object) -> None:
    """Frees the locks that the caller has left behind in an ended scope. Other tasks roll back when they next use their connection."""
    for fence, transaction in _open_transactions(scope.database.key):
        if transaction.failure or not transaction.is_callers(task) or not (scope in transaction.scopes or transaction.suspended):
            continue
        if _can_suspend(fence, transaction) and (transaction.suspended or not scope.left_elsewhere):
            _suspend(fence, transaction)
            continue
        transaction.scopes = transaction.scopes or (scope,)
        try:
            scope.check()
        except (Error, RuntimeError) as error:
            fence._abort(transaction, error)


def _append(error: BaseException, text: str) -> None:
    """Adds to an error's message. Its class stays, so the ORM still recognizes a lost connection."""
    if text and is_from_driver(error) and text not in str(error):
        error.args = (f"{str(error).rstrip()}\n{text}", *error.args[1:])


def _keeps_transaction(error: BaseException) -> bool:
    """Whether MySQL has surely undone only the statement."""
    return mysql_number(error) == _MYSQL_READ_ONLY or type(causes(error)[-1]).__name__ == "IntegrityError"


def already_in_transaction() -> RuntimeError:
    return RuntimeError(
        "a fenced block can't begin inside an open transaction: commit it or roll it back first, or begin the transaction inside the block. "
        "If this is a test in Django's TestCase, use TransactionTestCase. "
        "With pytest, use django_db(transaction=True), or switch the fence off with the marker fencepost_unfenced"
    )


def _began_outside() -> RuntimeError:
    return RuntimeError("this transaction began outside the fenced block, so it is not guarded: commit it or roll it back before the block")


def _rolled_back(error: BaseException) -> RuntimeError:
    return RuntimeError(f"this transaction was rolled back after an earlier error, so the fence refuses it until you roll back: {type(error).__name__}: {message(error)}")

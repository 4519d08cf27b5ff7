"""A Fence follows the transactions of one database connection, and guards those that begin in a `fenced` block.

The adapters (django.py, sqlalchemy.py) pass each statement, commit and rollback through it. Before the first statement
of a transaction, it calls the SQL guard. Before each statement and commit, it checks that the lease is still held. The
words:

- The "job" is the program's code in the block. A "scope" (scope.py) stands for one block, and stays attached to the
  tasks, sessions and connections that began in it, even after the block has ended.
- The "handle" is the ORM's object for the connection, and the "link" (link.py) wraps the driver's connection. `key`
  identifies the database.
- In auto-commit mode, the fence wraps each statement in a transaction of its own. That transaction is "ours", and the
  statement runs "alone". An "explicit" transaction is one that the job has begun in that mode by sending BEGIN.
- To "abort" a transaction is to roll it back and record a failure. Its later statements and its commit raise that
  failure, so a job that swallows the first error still commits nothing.
- If a transaction has only read when a block starts or ends, the fence may "suspend" it: it rolls it back on the
  server, while the ORM still counts it as open.
- A "tainted" connection may have settings or locks that a refused job could not undo, so it must be closed.
- The guard's "idle limit" is PostgreSQL's timeout for a session that idles in a transaction, which the guard may set.
- The "caller" is the running task or thread. transaction.is_callers() reports whether it began the transaction.

A Transaction (transaction.py) has the state of the open transaction. Its `scopes` are empty if it began outside any
block. Its `snapshot` keeps the guard's query from taking PostgreSQL's snapshot before a LOCK of the job.

A Kind (statements.py) classifies a statement. A SETTING changes no table. An OPAQUE or AMBIGUOUS statement may end the
transaction unseen. An UNFENCEABLE one would run outside the guarded transaction. SAVEPOINT_END is RELEASE or ROLLBACK TO."""

import abc
import copy
import os
import threading
import weakref
from collections.abc import Callable, Generator, Hashable, Iterator
from typing import Any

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

_MYSQL_READ_ONLY = 1792  # MySQL's error number for a write in a read-only transaction
_POSTGRES_ALREADY_FAILED = "25P02"
_POSTGRES_NOT_IN_A_TRANSACTION = "25001", "2D000"  # from statements such as VACUUM; from a procedure that commits
_PIPELINE_IS_NOT_ATOMIC = "The fence has committed the earlier statements of this pipeline one by one. To undo them together, run it in a transaction"

_fences: weakref.WeakValueDictionary[int, Fence] = weakref.WeakValueDictionary()  # all fences of this process, by id


class CannotFence(RuntimeError):
    """Raised when a statement's results show that it can't be fenced. It has already run, so it must be rolled back."""


class Fence(abc.ABC):
    """The fence of one connection. Each adapter has a subclass, which answers the questions about its ORM."""

    def __init__(self, key: Hashable, handle: object, link: Link, inherited: tuple[Scope, ...] = ()) -> None:
        self.link = link
        self.sent_last = False  # the fence's own COMMIT or ROLLBACK has followed the job's last statement
        self._idle_limit = ""  # an explanation for errors, once the guard's idle limit has ended the session
        self._key = key
        self._handle = weakref.ref(handle)  # weak, so that the pool can take back a handle that the program has dropped
        self._inherited = inherited  # the scopes in which the connection was checked out of its pool
        self._transaction: Transaction | None = None  # None between transactions
        # The connection's lock, for in_turn. dbapi and driver differ only for an asyncio driver, which needs a lock
        # between tasks.
        self._turn: threading.RLock | TaskLock = threading.RLock() if link.dbapi is link.driver else TaskLock(link.dbapi)
        _fences[id(self)] = self

    @abc.abstractmethod
    def _is_attached(self, handle: Any) -> bool:
        """Reports whether the handle still uses this fence's connection."""

    @abc.abstractmethod
    def _discard(self, handle: Any) -> None:
        """Keeps the ORM from reusing the connection, which the fence has closed or found dead."""

    def _is_implicit(self) -> bool:
        """Reports whether the ORM is known to have begun the transaction by itself, as a job's SQLAlchemy session does
        to load an attribute."""
        return False

    def _may_suspend(self) -> bool:
        """Reports whether the ORM's state allows suspending the transaction. It doesn't if the ORM has more to do in
        it."""
        return True

    def _expire_loaded(self) -> None:
        """Makes the ORM reload the objects that it has loaded in a suspended transaction."""

    def scopes(self) -> tuple[Scope, ...]:
        """Returns the scopes that apply to a statement that the caller sends on this connection now."""
        return _scope.current(self._key, self._inherited)

    def applies(self) -> bool:
        """Reports whether the next statement must pass through the fence, because a scope applies to it or to its
        transaction."""
        self._resume()
        transaction = self._transaction
        return bool(transaction and transaction.scopes or self.scopes())

    def is_handed_back(self) -> bool:
        """Reports whether the only scopes here come from a SQLAlchemy session, and have all ended without losing their
        lease.

        The program has then got the session back from a finished job. The session may read, but not write."""
        # It is not handed back if a scope comes from the transaction, the context or the checkout.
        if self._transaction and self._transaction.scopes or _scope.current(self._key, self._inherited):
            return False
        return all(scope.ended and not scope.grant.was_lost() for scope in self.scopes())

    def in_transaction(self) -> bool:
        return self._transaction is not None

    def autocommits(self) -> bool:
        """Reports whether the next statement would commit by itself: the connection is in auto-commit mode, and the job
        has sent no BEGIN."""
        transaction = self._transaction
        return not (transaction and transaction.explicit) and self.link.autocommits()

    def failure(self) -> Exception | None:
        """Returns a copy of the error with which the open transaction was aborted, or None."""
        transaction = self._transaction
        # In auto-commit mode, a failure ends with its statement.
        if not transaction or not transaction.failure or self.autocommits():
            return None
        return copy.copy(transaction.failure)

    def in_turn[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Calls function. In auto-commit mode, it holds the connection's lock meanwhile.

        Threads or tasks may share such a connection, and the lock keeps their statements out of each other's
        transactions."""
        if not self.link.autocommits():
            return function(*arguments)
        with self._turn:
            return function(*arguments)

    def note_unfenced_use(self, owner: object) -> None:
        """Records that a statement outside any scope begins a transaction, which can then no longer be guarded.

        owner is the thread or task that sends the statement."""
        self.sent_last = False
        if self._transaction is None and not self.link.autocommits():
            # Only a transaction that the ORM has just begun by itself may later be suspended.
            only_read = self._is_implicit() and not self.link.in_transaction()
            self._transaction = Transaction((), weakref.ref(owner) if owner else None, os.getpid(), only_read=only_read)

    def has_only_read(self) -> bool:
        """Reports whether there is an open transaction that has only read so far."""
        return bool(self._transaction and self._transaction.only_read)

    def note_more_than_reading(self) -> None:
        if self._transaction:
            self._transaction.only_read = False

    def forget_unfenced_use(self) -> None:
        """Forgets an unfenced transaction in which only the ORM's event listeners have sent statements, so that the
        next statement can guard it."""
        if self._transaction and not self._transaction.scopes:
            self._transaction = None

    def note_earlier_begin(self, scopes: tuple[Scope, ...]) -> None:
        """Records that the ORM began its transaction in these scopes, before it had a connection.

        If one of them has ended by now, the transaction's statements will be refused."""
        ended = tuple(scope for scope in scopes if scope.ended and scope.database.key == self._key)
        if ended and self._transaction is None:
            self._transaction = Transaction(ended, weakref.ref(caller()), os.getpid())

    def is_guarded(self) -> bool:
        """Reports whether a plain statement may take the fast path, run_guarded.

        That needs an open transaction that is guarded for all the scopes that apply here, and no pending check for a
        LOCK (snapshot.py)."""
        transaction = self._transaction
        if not transaction or transaction.ours or not transaction.snapshot.settled:
            return False
        return transaction.scopes == self.scopes() and self._is_guarded(transaction)

    def run_guarded[T](self, sql: str, send: Callable[..., T], arguments: tuple[Any, ...], options: dict[str, Any]) -> T:
        """Sends a plain statement by calling send. It is a cheaper form of the method `statement`, for use while
        is_guarded is true."""
        transaction = self._transaction
        assert transaction
        self._note_session_change(transaction, sql)
        self._check(transaction)
        try:
            return send(*arguments, **options)
        except BaseException as error:
            self._handle_error(transaction, error, alone=False)
            raise

    def statement[T](self, sql: str, kind: Kind, send: Callable[[bool], Iterator[T]]) -> Generator[T]:
        """Guards the transaction if necessary, and then runs the job's statement.

        send(alone) is a generator function that sends the statement, and this method yields whatever it yields. alone
        tells it whether the statement runs in the fence's own transaction.

        An exception from a signal handler can arrive between any two steps. So this is a generator and not a context
        manager, whose exit could be skipped."""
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
            self._finish(transaction, error)  # again, in case a signal has interrupted the _finish above
            raise

    def commit(self, commit: Callable[[], object], as_text: bool = False) -> None:
        """Commits by calling `commit`, the ORM's function. If the fence refuses the commit, it rolls back and raises
        instead.

        Either way, the transaction is over. as_text is true if the job has sent COMMIT as SQL text."""
        self._check_not_busy()
        self._resume()
        transaction = self._transaction
        if not as_text:
            # After a COMMIT as text, some drivers send no more BEGINs. The driver's own commit, below, ends that state.
            self.link.ended_by_text = False
        try:
            # Refuse to commit, inside a block, a transaction that began outside it.
            if transaction and not transaction.scopes and self.scopes() and not self.is_handed_back():
                self._abort(transaction, _began_outside())
                raise _began_outside()
            if not transaction or not transaction.scopes:
                commit()
                return
            try:
                self._check(transaction)
                if transaction.explicit and not as_text:  # the driver may ignore its own commit after the job's BEGIN
                    self.link.commit()
                else:
                    commit()
            except BaseException as error:
                self._handle_error(transaction, error, alone=False)
                # An error that is not the driver's, such as an interrupt, may have left the transaction open.
                if not transaction.failure and not is_from_driver(error):
                    self._roll_back(transaction, error)
                raise
        finally:
            self._transaction = None

    def roll_back(self, roll_back: Callable[[], object], as_text: bool = False) -> None:
        """Rolls back, normally by calling `roll_back`, the ORM's function. as_text is true if the job has sent ROLLBACK
        as SQL text.

        It raises no error that the fence or the guard has caused, because that would hide the reason for the rollback."""
        transaction = self._transaction
        self._transaction = None
        if not as_text:
            self.link.ended_by_text = False
        if not transaction or not transaction.scopes:
            # Skip the rollback only on an auto-commit connection that the fence has closed or found dead.
            if not self.link.abandoned or not self.link.autocommits():
                roll_back()
            return
        # The fence rolls back by itself in three cases: the transaction is its own; it has failed, or lost its scope or
        # lease; or the job sent BEGIN as text and now calls the driver's rollback, which the driver may ignore.
        if transaction.ours or not transaction.may_go_on() or transaction.explicit and not as_text:
            self._abort(transaction, RuntimeError("this fenced transaction was rolled back"))
            return
        try:
            roll_back()
        except BaseException as error:
            if not is_from_driver(error):
                self._roll_back(transaction, error)
                raise
            # Suppress the driver's error only if the guard has ended the session, by a takeover or by its idle limit.
            if not self.link.was_disconnected_by(error) or not (self._diagnose(transaction, error) or self._idle_limit):
                raise
            self._roll_back(transaction, error)

    def explain(self, error: BaseException) -> None:
        """Handles an error that occurs between statements, for example while rows are fetched.

        If the guard has ended the session, it adds an explanation to the error, or raises StaleToken."""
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
        """Raises if a statement is still running in the fence's own transaction. A second statement's COMMIT would
        leave the rest of the first unguarded."""
        if self._transaction and self._transaction.ours:
            raise RuntimeError(
                "can't fence two statements at once on a connection in auto-commit mode: "
                "finish the first one, use another connection, or run both in a transaction"
            )

    def _send[T](self, transaction: Transaction, sql: str, kind: Kind, send: Callable[[bool], Iterator[T]]) -> Iterator[T]:
        """Prepares and sends a statement, and commits it if it runs alone."""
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
        """Checks the scopes, and sends what must precede the statement: BEGIN in auto-commit mode, and the guard."""
        self._note_session_change(transaction, sql)
        self._check(transaction)
        needs_guard = kind not in (Kind.SETTING, Kind.BEGIN)
        transaction.ours = needs_guard and self.autocommits()
        if transaction.guarded and self.link.has_left_transaction():  # it was ended directly on the driver's connection
            transaction.guarded = False
            transaction.snapshot = Snapshot()
        # Guard the fence's own transaction always, and any other before its first statement that needs the guard.
        if transaction.ours or needs_guard and not transaction.guarded:
            # Send BEGIN for the fence's own transaction, and also if the server has left the transaction that the job
            # began with BEGIN.
            self._guard(transaction, sql, kind, begin=transaction.ours or transaction.explicit and self.link.in_transaction() is False)
        if transaction.guarded:
            self._check_lock(transaction, sql, transaction.ours)
        if kind in (Kind.OPAQUE, Kind.AMBIGUOUS):
            transaction.guarded = False  # the statement may end the transaction; if it doesn't, a second guard is harmless

    def _keeps_partial_work(self, transaction: Transaction, error: BaseException) -> bool:
        """Reports whether to commit the fence's own transaction although its statement has raised an error.

        In plain auto-commit mode, a batch or a procedure that stops halfway keeps whatever the server has not undone.
        The fence must not change that."""
        if isinstance(error, GeneratorExit):  # the job has left its loop over the rows early, and expects no error
            return True
        if isinstance(error, CannotFence) or refusal(error) or self.link.is_asyncpg():  # asyncpg would undo its whole batch
            return False
        # Commit only if the lease, the block and the connection are all intact.
        return transaction.may_go_on() and self.link.is_usable_after(error)

    def _commit_ours(self, transaction: Transaction) -> None:
        self._check(transaction)
        transaction.guarded = False
        self.link.commit()
        transaction.ours = False

    def _finish(self, transaction: Transaction, error: BaseException | None) -> None:
        """Cleans up after a statement: rolls back the fence's own transaction if that is still open. It is safe to call
        again."""
        if transaction.ours:
            self._roll_back(transaction, error)
        if self._transaction is transaction and self.autocommits():
            self._transaction = None

    def _resume(self) -> None:
        """Forgets a suspended transaction, so that the next statement begins a new one.

        It keeps the transaction if the caller may be leftover work from the block that has ended, so that such work is
        still refused. It also keeps it if the connection is tainted (discard.py)."""
        transaction = self._transaction
        if not transaction or not transaction.suspended or is_tainted(self.link.driver):
            return
        scopes = _scope.in_context(self._key)
        is_later_block = any(scope not in transaction.scopes for scope in scopes)
        # Forget the transaction if it began outside any block, if the caller is in a later block, or if the ORM began
        # it automatically for this same caller.
        if not transaction.scopes or is_later_block or self._is_implicit() and transaction.is_callers():
            self._transaction = None
            self._check_out_again()

    def _check_out_again(self) -> None:
        """Called by _resume. It replaces the scopes inherited at checkout, if only the suspended transaction has kept
        the connection out of the pool."""

    def _is_guarded(self, transaction: Transaction) -> bool:
        """Reports whether the guard still holds. The job may have ended the guarded transaction directly on the
        driver's connection."""
        return transaction.guarded and not self.link.has_left_transaction()

    def _join_or_begin(self) -> Transaction:
        """Returns the open transaction, or a new one for the current scopes. Raises if the statement can't be guarded
        in it."""
        scopes = self.scopes()
        if self._transaction:
            if any(scope not in self._transaction.scopes for scope in scopes):
                self._check(self._transaction)  # aborts a transaction that an earlier block has left open
                if self.is_handed_back():
                    scopes[0].check()  # raises, because that scope has ended
                raise _began_outside()
            return self._transaction
        if not scopes:
            raise RuntimeError("the fenced block has ended in another thread as this statement began: finish the work inside the block")
        # The driver may already be in a transaction, if a listener of the pool has sent a statement.
        is_open = bool(self.link.in_transaction())
        if is_open and self.link.autocommits():
            raise _began_outside()
        # An older version of the SQL guard is exclusive and not "concurrent": with it, a second transaction of the job
        # would wait for the first.
        if not all(scope.guard.concurrent for scope in scopes) and has_open_transaction(self._key):
            raise GuardSetupError(
                "a second transaction would wait for this job's first one, because fencepost_guard_concurrent is missing or not granted. "
                "Install it by running 'fencepost guard sql' again"
            )
        # `adopted` means that it was open before the fence saw it.
        return Transaction(scopes, weakref.ref(caller()), scopes[0].grant.pid, adopted=is_open, only_read=not is_open)

    def _check(self, transaction: Transaction) -> None:
        """Raises if the transaction has failed, or if one of its scopes has ended or lost its lease. In the latter two
        cases, it first aborts the transaction."""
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
        """Taints the connections whose database sessions the transaction's jobs may have changed."""
        for scope in transaction.scopes:
            scope.note_refusal()

    def _note_session_change(self, transaction: Transaction, sql: str) -> None:
        """If the statement may change the database session, records the connection in each scope, so that a refusal can
        taint it (discard.py)."""
        if sessiontext.changes_session(sql, self.link.mysql):
            for scope in transaction.scopes:
                scope.connections.add(self.link.driver)

    def _guard(self, transaction: Transaction, sql: str, kind: Kind, begin: bool) -> None:
        """Calls the SQL guard for each scope of the transaction, after sending BEGIN if begin is true.

        sql is the job's next statement. If the guard refuses, this aborts the transaction and raises."""
        started = monotonic()
        for scope in transaction.scopes:
            try:
                if scope is transaction.scopes[0]:
                    if begin:
                        self.link.run("BEGIN")
                    if transaction.snapshot.postpones_guard(self.link, sql, kind):  # a read-only transaction needs no guard yet
                        return
                if not self._call_guard(transaction, scope):
                    break
            except BaseException as error:
                if is_from_driver(error) and self.link.was_disconnected_by(error):
                    self._handle_disconnect(transaction, error)
                    raise
                if sqlstate(error) == _POSTGRES_ALREADY_FAILED and not transaction.ours:
                    raise  # an earlier SET has failed the transaction, so the job's statement would get this error too
                self._abort(transaction, _rolled_back(error), error)
                if refused := scope.refused(error):  # the guard's refusal behind the error, if any
                    transaction.failure = copy.copy(refused)
                    raise refused from error
                raise
        if not self.link.mysql and self.link.in_transaction() is False:
            failure = RuntimeError("can't fence this statement, because the driver has missed the end of a transaction, and begins no new one: roll back first")
            self._abort(transaction, failure)
            raise failure
        transaction.guarded = True
        transaction.guarded_at = transaction.guarded_at or started
        self.link.watch_transaction()  # so that has_left_transaction notices its end

    def _check_lock(self, transaction: Transaction, sql: str, alone: bool) -> None:
        """Aborts and raises if the statement is a LOCK that the guard's snapshot would defeat (snapshot.py)."""
        try:
            transaction.snapshot.check_lock(self.link, sql)
        except RuntimeError as error:
            self._abort(transaction, error)  # a job that swallows the error must not continue without its lock
            raise
        except BaseException as error:
            self._handle_error(transaction, error, alone)
            raise

    def _call_guard(self, transaction: Transaction, scope: Scope) -> bool:
        """Calls the guard of one scope. Returns False if MySQL refuses the call because the transaction is read-only,
        and so needs no guard."""
        try:
            scope.guard.call(self.link)
        except Exception as error:
            if not self.link.mysql or mysql_number(error) != _MYSQL_READ_ONLY:
                raise
            self.link.run("ROLLBACK")  # the failed guard may have replaced the transaction, so begin it again
            if transaction.isolation:  # the job's SET TRANSACTION ISOLATION statement
                self.link.run(transaction.isolation)
            self.link.run("START TRANSACTION READ ONLY")
            return False
        return True

    def _handle_error(self, transaction: Transaction, error: BaseException, alone: bool) -> None:
        """Handles an error of the job's statement or commit.

        It aborts the transaction if that can't continue. It raises a better error if it has one, such as StaleToken. If
        it returns, the caller raises the original error."""
        if transaction.failure:
            return
        disconnected = self.link.was_disconnected_by(error)
        if disconnected and is_from_driver(error):
            self._handle_disconnect(transaction, error)
            return
        refused = refusal(error)  # the guard's refusal behind the error, or None
        if refused or disconnected or transaction.ours:
            self._abort(transaction, _rolled_back(error), error)
        elif self.link.mysql and not _keeps_transaction(error):
            transaction.guarded = False  # after a deadlock, for example, the next statement begins a new transaction
        # The job may have called the guard itself, with another token. So check on a new connection whether our own
        # token is stale, which also marks the lease as lost.
        if isinstance(refused, StaleToken):
            refused = diagnosis.find_stale(transaction.scopes) or refused
        if refused:
            transaction.failure = copy.copy(refused)
            raise copy.copy(refused) from error
        if alone and sqlstate(error) in _POSTGRES_NOT_IN_A_TRANSACTION:
            raise RuntimeError(f"{message(error)}, so it can't be fenced: run it in 'with fencepost.unfenced():'") from error

    def _handle_disconnect(self, transaction: Transaction, error: BaseException) -> None:
        """Handles a lost connection. Raises StaleToken if a newer holder has taken over.

        Otherwise it leaves a dead connection for the ORM to handle, as it would be without the fence."""
        if not self.link.is_dead():
            self._abort(transaction, _rolled_back(error), error)
        transaction.guarded = False
        transaction.ours = False
        if stale := self._diagnose(transaction, error):
            self._abort(transaction, stale, error)
            raise stale from error
        _append(error, self._idle_limit)

    def _diagnose(self, transaction: Transaction, error: BaseException) -> StaleToken | None:
        """Finds out whether the guard has ended the session. Returns the StaleToken after a takeover, and sets
        _idle_limit if that may be the cause."""
        ended_at = monotonic()
        stale = diagnosis.find_stale(transaction.scopes)
        if not stale and not self.link.mysql and transaction.guarded_at:
            self._idle_limit = diagnosis.find_idle_limit(transaction.scopes[0], error, ended_at - transaction.guarded_at)
            transaction.guarded_at = None
            if self._idle_limit:
                log.warning("a database session has ended: %s", self._idle_limit)
        return stale

    def _note(self, transaction: Transaction, sql: str, kind: Kind) -> None:
        """Updates the transaction's state after a statement has succeeded."""
        transaction.snapshot.note_sent(self.link, sql)
        if kind is Kind.BEGIN:
            transaction.explicit = self.link.autocommits()
            transaction.guarded = False  # on MySQL, BEGIN commits any open transaction
        elif kind is Kind.SAVEPOINT_END and transaction.adopted:
            transaction.guarded = False  # the guard may have been inside that savepoint
        elif kind is Kind.SETTING and sql.upper().split()[:3] == ["SET", "TRANSACTION", "ISOLATION"]:
            transaction.isolation = sql

    def _abort(self, transaction: Transaction, failure: Exception, cause: BaseException | None = None) -> None:
        """Rolls the transaction back, and makes its later statements raise `failure`. cause is the error that led here,
        if any."""
        transaction.failure = copy.copy(failure)  # the copy has no traceback, which would keep the handle alive
        transaction.suspended = False
        self._roll_back(transaction, cause)

    def _roll_back(self, transaction: Transaction, cause: BaseException | None = None) -> None:
        handle = self._handle()
        if handle is not None and transaction.pid == os.getpid():  # a forked child must not use its parent's socket
            self.link.roll_back_or_close(cause)
            if self.link.abandoned:
                self._discard(handle)
        transaction.ours = False


def _open_transactions(key: Hashable) -> Iterator[tuple[Fence, Transaction]]:
    """Yields the open transactions on a database, in all threads and tasks, each with its fence."""
    for reference in _fences.valuerefs():
        fence = reference()
        if fence is None or fence._key != key:
            continue
        transaction = fence._transaction
        handle = fence._handle()
        if transaction and handle is not None and fence._is_attached(handle):
            yield fence, transaction


def has_open_transaction(key: Hashable) -> bool:
    """Reports whether the calling thread or task has an open transaction on a database.

    These don't count: a suspended transaction, an unfenced one that can be suspended, and one that belongs to a parent
    process or to another job."""
    own = (transaction for fence, transaction in _open_transactions(key) if transaction.is_callers() and not _gives_way(fence, transaction))
    return any(transaction.pid == os.getpid() and not _is_of_another_job(transaction) for transaction in own)


def _can_suspend(fence: Fence, transaction: Transaction) -> bool:
    return transaction.only_read and not transaction.ours and not transaction.failure and fence._may_suspend()


def _gives_way(fence: Fence, transaction: Transaction) -> bool:
    """Reports whether a new block may begin despite this transaction: it is suspended, or is unfenced and can be
    suspended."""
    return transaction.suspended or not transaction.scopes and _can_suspend(fence, transaction)


def _suspend(fence: Fence, transaction: Transaction) -> None:
    if not transaction.suspended:
        transaction.guarded = False
        fence._roll_back(transaction)
        transaction.suspended = True


def suspend_reads(key: Hashable, task: object) -> None:
    """At the start of a block, suspends the caller's unfenced transactions that have only read, so that the block sees
    current data.

    task is the asyncio task for which this thread works, or None."""
    for fence, transaction in _open_transactions(key):
        if transaction.is_callers(task) and _gives_way(fence, transaction):
            _suspend(fence, transaction)
            fence._expire_loaded()


def _is_of_another_job(transaction: Transaction) -> bool:
    """Reports whether the transaction belongs to another job, although the caller began it.

    A worker thread can begin a transaction in one request's session, and then serve another request. The transaction is
    then another job's if each of its scopes is carried by a session or connection, is still running, and has not been
    entered by the caller.

    The guard must also be the concurrent one. With the older, exclusive guard, the worker could end up waiting for that
    transaction."""
    if not transaction.scopes:
        return False
    entered = _scope.entered()
    return all(scope.carried and scope.guard.concurrent and not scope.ended and scope not in entered for scope in transaction.scopes)


def is_in_use_by_others(scope: Scope) -> bool:
    """Reports whether a task or thread other than the caller has an open transaction in the scope."""
    return any(scope in transaction.scopes and not transaction.is_callers() for _, transaction in _open_transactions(scope.database.key))


def is_in_use(scope: Scope) -> bool:
    """Reports whether any task or thread has an open transaction in the scope, or has any suspended transaction."""
    fences = (reference() for reference in _fences.valuerefs())
    transactions = (fence._transaction for fence in fences if fence)
    return any(transaction and (scope in transaction.scopes or transaction.suspended) for transaction in transactions)


def abort_open_transactions(scope: Scope, task: object) -> None:
    """At the end of a block, rolls back the transactions that the caller has left open in it, which frees their locks.

    Those that have only read are suspended if possible, and the others are aborted. task is as for suspend_reads. The
    transactions of other tasks and threads are rolled back when they next use their connection."""
    for fence, transaction in _open_transactions(scope.database.key):
        # Handle only the caller's transactions that have not failed, and are in this scope or suspended.
        if transaction.failure or not transaction.is_callers(task) or not (scope in transaction.scopes or transaction.suspended):
            continue
        # left_elsewhere means that a framework has ended the block in another context than it began in.
        if _can_suspend(fence, transaction) and (transaction.suspended or not scope.left_elsewhere):
            _suspend(fence, transaction)
            continue
        transaction.scopes = transaction.scopes or (scope,)
        try:
            scope.check()  # raises, because the scope has ended
        except (Error, RuntimeError) as error:
            fence._abort(transaction, error)


def _append(error: BaseException, text: str) -> None:
    """Appends text to the message of a driver's error. The class stays the same, so the ORM still recognizes a lost
    connection."""
    if text and is_from_driver(error) and text not in str(error):
        error.args = (f"{str(error).rstrip()}\n{text}", *error.args[1:])


def _keeps_transaction(error: BaseException) -> bool:
    """Reports whether MySQL has definitely undone only the failed statement, and kept the transaction."""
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

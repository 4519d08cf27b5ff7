"""Keeps the SQL guard from defeating a LOCK at the start of a PostgreSQL transaction.

At isolation levels above READ COMMITTED, a transaction's first query takes the snapshot that all its reads see. A job
sends LOCK before that query, so that it sees everything that is committed while it waits for the lock. But the fence
calls the guard first, and the guard is a query. So the job would read old data.

The fence therefore refuses such a LOCK. In a read-only transaction, which needs no guard, it postpones the guard's
query instead.

A Link runs the fence's own statements on the connection. lock_or_snapshot(sql) tells which comes first in the text: a
LOCK (First.LOCK), a statement that takes the snapshot (First.SNAPSHOT), or neither."""

from .link import Link
from .statements import First, Kind, lock_or_snapshot, may_end_read_only


class Snapshot:
    """Follows one transaction until the job's own first query. `sql` is always the job's text, which may have several
    statements."""

    def __init__(self) -> None:
        # True once there is nothing left to watch for: the job has taken its own snapshot, the isolation level makes a
        # LOCK safe, or the database is MySQL.
        self.settled = False
        self._postponed = False  # the guard was postponed for the previous text

    def postpones_guard(self, link: Link, sql: str, kind: Kind) -> bool:
        """Reports whether to send sql without the guard's query before it.

        That is the case if the transaction is read-only and stays so, and the job is not about to take the snapshot
        itself. The guard's query would then do nothing but take the snapshot too early."""
        # Keep postponing for a RELEASE or a ROLLBACK TO, without asking the server. The transaction may have failed,
        # and would then refuse the SHOW below.
        if self._postponed and kind is Kind.SAVEPOINT_END:
            return True
        # Postpone if sql takes no snapshot yet, can't make the transaction writable, and the transaction is read-only.
        self._postponed = self._comes_before(link, sql) and not may_end_read_only(sql) and link.show("transaction_read_only") == "on"
        return self._postponed

    def check_lock(self, link: Link, sql: str) -> None:
        """Raises if sql has a LOCK before the job's first query, at an isolation level at which the guard has already
        taken the snapshot."""
        if self.settled or link.mysql or lock_or_snapshot(sql) is not First.LOCK:
            return
        level = link.show("transaction_isolation").upper()
        if level not in ("READ COMMITTED", "READ UNCOMMITTED"):
            raise RuntimeError(
                f"can't fence a transaction that begins with LOCK at {level}: the fence's guard takes the snapshot before the lock, "
                "so the job would read old data. Use READ COMMITTED for this transaction"
            )
        self.settled = True

    def note_sent(self, link: Link, sql: str) -> None:
        """Records that the job has sent sql."""
        self.settled = not self._comes_before(link, sql)

    def _comes_before(self, link: Link, sql: str) -> bool:
        """Reports whether sql comes before the job's own snapshot: the job has not taken one yet, and sql doesn't begin
        by taking one."""
        return not self.settled and not link.mysql and lock_or_snapshot(sql) is not First.SNAPSHOT

"""Keeps the guard from defeating a LOCK at the start of a PostgreSQL transaction.

Above READ COMMITTED, the first query takes the snapshot. A job locks before that, to see all that is committed while it waits.
But the guard is a query, and comes first."""

from __future__ import annotations

from .link import Link
from .statements import First, Kind, lock_or_snapshot, may_end_read_only


class Snapshot:
    """Follows one transaction until the job's own first query."""

    def __init__(self) -> None:
        self.settled = False  # from now on, a LOCK behaves as it does without the guard
        self._postponed = False

    def postpones_guard(self, link: Link, sql: str, kind: Kind) -> bool:
        """Whether to send a text without the guard's query, which in a read-only transaction would only take the snapshot."""
        if self._postponed and kind is Kind.SAVEPOINT_END:
            return True  # the transaction may have failed, and then can't be asked
        self._postponed = self._comes_before(link, sql) and not may_end_read_only(sql) and link.show("transaction_read_only") == "on"
        return self._postponed

    def check_lock(self, link: Link, sql: str) -> None:
        """Raises if a text begins with a LOCK that comes too late, because the guard has taken the snapshot."""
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
        self.settled = not self._comes_before(link, sql)

    def _comes_before(self, link: Link, sql: str) -> bool:
        return not self.settled and not link.mysql and lock_or_snapshot(sql) is not First.SNAPSHOT

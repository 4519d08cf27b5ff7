"""Keeps a `fenced` block with all_threads=True from overlapping any other block on the same database.

Such a block fences every thread of the process. If it ends badly, its threads may still be running. The fence then
stays "closed", and refuses new blocks until reset_fence is called."""

from collections.abc import Hashable
from typing import NamedTuple

from .._runtime.process import PerProcess
from . import scope as _scope


class Claim(NamedTuple):
    """A block's registration, by which other blocks see that it is starting or running."""

    key: Hashable  # identifies the database
    lease: str  # the lease's name
    all_threads: bool


# The claims by block, oldest first. Each block adds its claim before it checks the older ones, and the older of two
# conflicting blocks wins. So this needs no lock.
_claims: PerProcess[dict[object, Claim]] = PerProcess(dict)


def admit(block: object, claim: Claim) -> None:
    """Registers a block, and raises if it may not start. The caller must call remove afterwards, even if this raises."""
    claims = _claims.get()
    claims[block] = claim
    for other in claims.copy().values():
        if other is claim:
            break
        if other.key == claim.key and (other.all_threads or claim.all_threads):
            raise RuntimeError(
                f"a fenced block of lease {other.lease} is running on this database, and a block with all_threads=True can't overlap another: "
                "run one job at a time, or give each job its own engine or alias"
            )
    # No running block conflicts. So a scope that still applies to all threads is a former block's closed fence.
    if former := _scope.of_all_threads(claim.key):
        raise RuntimeError(f"can't begin a fenced block of lease {claim.lease}: {former.why_closed()}")


def remove(block: object) -> None:
    _claims.get().pop(block, None)


def reset(key: Hashable) -> None:
    """Reopens the closed fence of a database. Raises if a block with all_threads is still running on it."""
    former = _scope.of_all_threads(key)  # the scope that applies to all threads, or None
    for claim in _claims.get().copy().values():
        if claim.key == key and claim.all_threads:
            raise RuntimeError(f"can't reset the fence while a fenced block of lease {claim.lease} is running: call reset_fence after the block")
    if former:
        _scope.forget(former)  # it no longer applies to all threads

"""Keeps a fenced block with all_threads from overlapping any other block on its database."""

from __future__ import annotations

from collections.abc import Hashable
from typing import NamedTuple

from .._runtime.process import PerProcess
from . import scope as _scope


class Claim(NamedTuple):
    key: Hashable
    lease: str
    all_threads: bool


# The blocks that are starting or running, oldest first. Of two that conflict, the older one wins, so this needs no lock.
_claims: PerProcess[dict[object, Claim]] = PerProcess(dict)


def admit(block: object, claim: Claim) -> None:
    """Raises if the block may not start. Either way, call remove afterwards."""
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
    if former := _scope.of_all_threads(claim.key):
        raise RuntimeError(f"can't begin a fenced block of lease {claim.lease}: {former.why_closed()}")


def remove(block: object) -> None:
    _claims.get().pop(block, None)


def reset(key: Hashable) -> None:
    former = _scope.of_all_threads(key)
    for claim in _claims.get().copy().values():
        if claim.key == key and claim.all_threads:
            raise RuntimeError(f"can't reset the fence while a fenced block of lease {claim.lease} is running: call reset_fence after the block")
    if former:
        _scope.forget(former)

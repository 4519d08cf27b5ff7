"""What Lease and AsyncLease share: their arguments, check(), and guarded writes."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Any

from .. import _keys
from .._arguments import check_name
from .._cluster.calls import Call, Request
from .._cluster.nodes import Nodes
from .._errors import LeaseLost, Refused
from .._hooks import Hooks, check_hooks
from .._lease.acquire import Terms
from .._lease.grant import Grant, held_elsewhere
from .block import Block
from .config import BaseClient


class BaseLease:
    def __init__(self, name: str, terms: Terms, hooks: Hooks | None, client: BaseClient) -> None:
        check_name(name)
        self.name = name
        self.token = 0  # greater than that of every earlier holder
        self.oldest_token = 0  # that still held the lease at the grant; only a shared lease has an older one than its own
        self._terms = terms
        self._hooks = [given for given in (client._hooks, check_hooks(hooks)) if given]
        self._client = client
        self._blocks: dict[int, Block] = {}  # by process id, from the beginning of a block to its end
        self._grant: Grant | None = None  # the last one
        self._holder_pid = 0  # of the last grant

    def __getstate__(self) -> dict[str, Any]:
        """A pickled copy has the name and the token, and holds nothing, like the copy in a forked child."""
        return {**vars(self), "_blocks": {}, "_grant": None}

    def check(self) -> None:
        """Raises LeaseLost if the lease has ended. It only looks at the clock, so call it often."""
        if lost := self._loss():
            raise lost

    def _loss(self) -> LeaseLost | None:
        if grant := self._grant:
            return grant.loss()
        if self._holder_pid not in (0, os.getpid()):
            return held_elsewhere(self.name, self.token, self._holder_pid)
        return LeaseLost(f"lease {self.name} (token {self.token}) is not held: it was not acquired")

    def _new_block(self) -> Block:
        return Block(self._client._session(), os.fsdecode(self.name), self._terms, self._hooks)

    async def _begin(self, block: Block) -> Grant:
        """Acquires the lease. Whether or not it raises, the block has to be ended."""
        if self._blocks.setdefault(os.getpid(), block) is not block:
            raise RuntimeError(f"this Lease of {self.name} is in use: make a new one for each block")
        grant = await block.acquire()
        self.token = grant.token
        self.oldest_token = block.oldest_token
        self._holder_pid = grant.pid
        self._grant = grant
        block.keep(grant, self)
        return grant

    def _forget(self, block: Block) -> None:
        if self._blocks.get(os.getpid()) is block:
            del self._blocks[os.getpid()]

    async def _write(self, request: Request) -> int:
        """Sends a write while the lease is held, and returns its version."""
        return await write(self._grant.nodes if self._grant else self._client._nodes, [self], request)


async def write(nodes: Nodes, leases: Sequence[BaseLease], request: Request) -> int:
    """Sends a write while all the leases are held, and returns its version."""

    def check() -> None:
        for lease in leases:
            lease.check()

    grants = [lease._grant for lease in leases if lease._grant]
    request.before = check
    try:
        answer = await Call(nodes, request).run()
    except Refused as e:
        if e.code != "stale_token" or e.reason == "below_watermark":
            raise
        for grant in grants:
            if len(grants) == 1 or grant.token == e.problem.get("token"):
                grant.lose(str(e))
        raise LeaseLost(f"{request.method} {request.path}: {e}") from e
    return int(answer.response.document.get("version", 0))


def txn_under_several(kind: type[BaseLease], writes: Mapping[Any, Sequence[_keys.Op]]) -> Request:
    """Checks the argument of a client's txn(), and makes its request."""
    if not isinstance(writes, Mapping) or not all(isinstance(lease, kind) and isinstance(ops, (list, tuple)) for lease, ops in writes.items()):
        raise TypeError(f"txn() takes a mapping from each {kind.__name__} to a list of its operations")
    by_name = {os.fsdecode(lease.name): (lease.token, ops) for lease, ops in writes.items()}
    if len(by_name) < len(writes):
        raise ValueError("a transaction can use only one holder of each lease")
    return _keys.txn_by_lease(by_name)

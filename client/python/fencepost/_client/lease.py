"""The code that Lease and AsyncLease share: their fields, check(), and guarded writes.

Terms holds the options of an acquire. A Block runs one `with` block from acquire to release. A Grant tracks the token
and deadline of the acquired lease."""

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
        self.token = 0  # the fencing token, greater than that of every earlier holder; 0 before the first grant
        # The oldest token that still held the lease when it was granted. Only for a shared lease can it differ from
        # token.
        self.oldest_token = 0
        self._terms = terms
        self._hooks = [given for given in (client._hooks, check_hooks(hooks)) if given]
        self._client = client
        # The running block, by process id, so that a forked child doesn't take its parent's block for its own.
        self._blocks: dict[int, Block] = {}
        self._grant: Grant | None = None  # the latest grant, which stays here after its block has ended
        self._holder_pid = 0  # the process that acquired the latest grant; 0 if there was none

    def __getstate__(self) -> dict[str, Any]:
        """Returns the state to pickle. The copy has the name and the token, but doesn't hold the lease, like the copy
        in a forked child."""
        return {**vars(self), "_blocks": {}, "_grant": None}

    def check(self) -> None:
        """Raises LeaseLost if the lease has ended. It sends no request and only reads the clock, so it is cheap to call
        often."""
        if lost := self._loss():
            raise lost

    def _loss(self) -> LeaseLost | None:
        """Returns the error that says why the lease is not held, or None if it is held."""
        if grant := self._grant:
            return grant.loss()
        # A pickled copy has no grant, but knows which process acquired the lease. If that was another process, the
        # error names it.
        if self._holder_pid not in (0, os.getpid()):
            return held_elsewhere(self.name, self.token, self._holder_pid)
        return LeaseLost(f"lease {self.name} (token {self.token}) is not held: it was not acquired")

    def _new_block(self) -> Block:
        # fsdecode turns a name in bytes into a str
        return Block(self._client._session(), os.fsdecode(self.name), self._terms, self._hooks)

    async def _begin(self, block: Block) -> Grant:
        """Acquires the lease, and starts its renewals. The caller must stop and release the block afterwards, even if
        this raises."""
        if self._blocks.setdefault(os.getpid(), block) is not block:
            raise RuntimeError(f"this Lease of {self.name} is in use: make a new one for each block")
        grant = await block.acquire()
        self.token = grant.token
        self.oldest_token = block.oldest_token
        self._holder_pid = grant.pid
        self._grant = grant
        block.keep(grant, self)  # starts the renewals
        return grant

    def _forget(self, block: Block) -> None:
        """Unregisters a block that has ended, so that this object can be entered again."""
        if self._blocks.get(os.getpid()) is block:
            del self._blocks[os.getpid()]

    async def _write(self, request: Request) -> int:
        """Sends a guarded write under this lease, and returns the version of the write."""
        return await write(self._grant.nodes if self._grant else self._client._nodes, [self], request)


async def write(nodes: Nodes, leases: Sequence[BaseLease], request: Request) -> int:
    """Sends a guarded write, and returns its version. Before each attempt, it checks that all the leases are still
    held.

    If the cluster refuses a token as stale, the lease of that token is marked as lost, and LeaseLost is raised."""

    def check() -> None:
        for lease in leases:
            lease.check()

    grants = [lease._grant for lease in leases if lease._grant]
    request.before = check  # called before each attempt
    try:
        answer = await Call(nodes, request).run()
    except Refused as e:
        # Only stale_token means that the lease has ended, and only if its reason is not below_watermark. That reason
        # concerns just this one key, whose watermark is higher than our token (C7).
        if e.code != "stale_token" or e.reason == "below_watermark":
            raise
        # With several leases, only the one whose token the error's JSON body (problem) names is lost.
        for grant in grants:
            if len(grants) == 1 or grant.token == e.problem.get("token"):
                grant.lose(str(e))
        raise LeaseLost(f"{request.method} {request.path}: {e}") from e
    return int(answer.response.document.get("version", 0))


def txn_under_several(kind: type[BaseLease], writes: Mapping[Any, Sequence[_keys.Op]]) -> Request:
    """Validates the argument of a client's txn(), and returns the request for that transaction under several leases.

    kind is the class that the leases must have: Lease or AsyncLease."""
    if not isinstance(writes, Mapping) or not all(isinstance(lease, kind) and isinstance(ops, (list, tuple)) for lease, ops in writes.items()):
        raise TypeError(f"txn() takes a mapping from each {kind.__name__} to a list of its operations")
    by_name = {os.fsdecode(lease.name): (lease.token, ops) for lease, ops in writes.items()}
    if len(by_name) < len(writes):  # two of the leases have the same name
        raise ValueError("a transaction can use only one holder of each lease")
    return _keys.txn_by_lease(by_name)

"""Describes why a call, a stream or a renewal is failing, from its recent attempts (C28).

The last attempt often tells least. With two of three nodes dead, it may have found a closed port, while the third node
has said that there is no leader."""

from typing import NamedTuple

from .._errors import NetworkError, NoDescriptor, Refused
from .._http.endpoints import Address
from .nodes import Nodes

_MAX_NODES = 8


class _Failure(NamedTuple):
    address: Address
    error: NetworkError | Refused
    of_node: bool  # the error is a node's own answer, and not a proxy's

    def weight(self) -> int:
        """Returns how much the failure tells. A node's own answer tells most, and a failure to connect least."""
        if self.of_node:
            return 2
        return 0 if isinstance(self.error, NetworkError) and self.error.connecting else 1

    def got_no_answer(self) -> bool:
        return isinstance(self.error, NetworkError) and not isinstance(self.error, NoDescriptor)  # without a descriptor, nobody was asked

    def __str__(self) -> str:
        return f"{self.address}: {self.error}" if isinstance(self.error, NetworkError) else str(self.error)


class Causes:
    """The latest failure of each node that was tried recently.

    Threads share it without a lock. A race costs at most one failure in a message."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._failures: tuple[_Failure, ...] = ()  # the newest first

    def note(self, address: Address, error: NetworkError | Refused, *, of_node: bool = False) -> None:
        """Records a failed attempt, in place of the earlier one at that address. of_node marks a node's own answer."""
        others = [failure for failure in self._failures if failure.address.target != address.target]
        self._failures = (_Failure(address, error, of_node), *others)[:_MAX_NODES]

    def clear(self) -> None:
        """Forgets all failures, because an attempt has succeeded or made progress."""
        self._failures = ()

    def error(self) -> BaseException | None:
        """Returns the most telling error, to be the __cause__ of another."""
        telling = max(self._failures, key=_Failure.weight, default=None)
        return telling and (telling.error.__cause__ or telling.error)

    def __str__(self) -> str:
        """Names the most telling failure, the other nodes that gave no answer, and the names that DNS has not resolved."""
        if not (failures := self._failures):
            return "; ".join(self._nodes.unresolved())
        telling = max(failures, key=_Failure.weight)  # among equals, max returns the first
        silent = sorted(failure.address.host_and_port() for failure in failures if failure is not telling and failure.got_no_answer())
        parts = [str(telling)]
        if silent:
            parts.append("no answer from " + ", ".join(silent))
        return "; ".join(parts + self._nodes.unresolved())

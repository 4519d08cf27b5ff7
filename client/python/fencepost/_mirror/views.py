"""The views that a mirror yields, and the working copy from which they are made."""

import base64
import dataclasses
import json
from collections.abc import Mapping
from typing import Any

from .._errors import NetworkError


@dataclasses.dataclass(frozen=True, slots=True)
class MirroredKey:
    """A key in a View."""

    value: bytes
    content_type: str  # "" if the write gave none
    version: int


@dataclasses.dataclass(frozen=True, slots=True)
class MirroredHolder:
    """A holder of a lease in a View."""

    holder: str  # the holder's label
    token: int
    metadata: Mapping[str, str]


@dataclasses.dataclass(frozen=True, slots=True)
class View:
    """The keys and leases under a prefix, as the cluster had them at one index. A View never changes."""

    keys: Mapping[str, MirroredKey]  # by their full names
    leases: Mapping[str, tuple[MirroredHolder, ...]]  # the holders of each lease that is held, in the order of their tokens
    index: int
    current: bool  # False while the mirror is cut off from the cluster, which may have changed since


class WorkingCopy:
    """What one stream has sent so far. In the middle of a step, that may be a state that never existed."""

    def __init__(self) -> None:
        self.cluster: str | None = None  # the cluster's id; None before the stream's first event
        self.changed = False  # an event has arrived since the last call of view
        self._clear()

    def _clear(self) -> None:
        self._keys: dict[str, MirroredKey] = {}
        self._holders: dict[str, dict[int, MirroredHolder]] = {}  # by the lease's name, and then by token
        self._leases: dict[str, tuple[MirroredHolder, ...]] = {}  # the leases of the last view
        self._changed_leases: set[str] = set()  # those whose holders have changed since that view

    def apply(self, data: bytes) -> None:
        """Applies the data of one event, which the HTTP API calls Changes. Raises NetworkError if it is malformed."""
        try:
            self._apply(json.loads(data))
        except (AttributeError, KeyError, RecursionError, TypeError, ValueError) as e:
            raise NetworkError(f"the stream is not fencepost's: {type(e).__name__} in an event") from e
        self.changed = True

    def _apply(self, changes: Mapping[str, Any]) -> None:
        if changes.get("reset"):
            self._clear()
            self.cluster = changes.get("cluster_id", "")
        for key in changes.get("keys") or ():
            value = base64.b64decode(key["value_base64"], validate=True)
            self._keys[key["key"]] = MirroredKey(value, key["content_type"], key["version"])
        for holder in changes.get("holders") or ():
            holders = self._holders.setdefault(holder["lease"], {})
            holders[holder["token"]] = MirroredHolder(holder["holder"], holder["token"], frozendict(holder["metadata"] or {}))
            self._changed_leases.add(holder["lease"])
        for name in changes.get("deleted") or ():
            self._keys.pop(name, None)
        for ended in changes.get("ended") or ():
            self._holders.get(ended["lease"], {}).pop(ended["token"], None)
            self._changed_leases.add(ended["lease"])

    def view(self, index: int) -> View:
        """Returns the copy as a current View. Call it only at the end of a step, with that step's index."""
        for name in self._changed_leases:
            if holders := self._holders.get(name):
                self._leases[name] = tuple(holders[token] for token in sorted(holders))
            else:
                self._holders.pop(name, None)
                self._leases.pop(name, None)
        self._changed_leases.clear()
        self.changed = False
        return View(frozendict(self._keys), frozendict(self._leases), index, current=True)

"""Reads the state of a lease, and lists keys.

get_document sends a GET request to the cluster (Nodes), and returns the JSON body, or None if nothing was found. Its
last argument tells a node's answer from a proxy's: it is a field that the answer must have, or a check function."""

import base64
import dataclasses
import urllib.parse
from collections.abc import Mapping
from typing import Any

from ._arguments import path_of
from ._cluster.nodes import Nodes
from ._keys import get_document, is_page

_PAGE_SIZE = 1000  # the most keys per page that a node allows


@dataclasses.dataclass(frozen=True)
class Holder:
    """One holder of a lease."""

    holder: str  # the holder's label
    token: int
    take: int  # how many of the lease's slots it holds
    ttl: float  # in seconds
    expires_in: float  # the seconds until it expires, unless it is renewed
    metadata: Mapping[str, str]


@dataclasses.dataclass(frozen=True)
class LeaseInfo:
    """The state of a lease that is held, or has ended recently. It may have changed since it was read."""

    name: str
    held: bool
    holder: str  # the holder's label; with several holders, that of the one who expires first
    token: int  # that holder's token; 0 if nobody holds the lease
    metadata: Mapping[str, str]  # that holder's metadata
    holders: tuple[Holder, ...]
    slots: int
    free: int  # how many slots can be acquired now
    queue_length: int
    fields: Mapping[str, Any]  # the whole JSON body, which the HTTP API calls a Lease


@dataclasses.dataclass(frozen=True)
class KeyInfo:
    """One key in the result of list_keys."""

    key: str
    version: int
    token: int  # the fencing token of the write
    lease: str  # the lease that owns the key; "" if any lease may write it
    value: bytes | None  # None unless list_keys was called with values=True


async def read_lease(nodes: Nodes, name: str) -> LeaseInfo | None:
    found = await get_document(nodes, path_of("leases", name), "held")
    if found is None:
        return None
    return LeaseInfo(
        name=found["name"],
        held=found["held"],
        holder=found["holder"],
        token=found["token"],
        metadata=found["metadata"] or {},
        holders=tuple(map(_holder, found["holders"] or ())),
        slots=found["slots"],
        free=found["free"],
        queue_length=found["queue_length"],
        fields=found,
    )


def _holder(found: Mapping[str, Any]) -> Holder:
    return Holder(found["holder"], found["token"], found["take"], found["ttl_ms"] / 1000, found["expires_in_ms"] / 1000, found["metadata"] or {})


class KeyPages:
    """Reads a list of keys one page at a time. Call next while `more` is true."""

    def __init__(self, nodes: Nodes, prefix: str, values: bool) -> None:
        if not isinstance(prefix, str):
            raise TypeError(f"prefix must be str, not {type(prefix).__name__}")
        self.more = True
        self._nodes = nodes
        self._query = {"prefix": prefix, "limit": str(_PAGE_SIZE), "values": "true" if values else "", "after": ""}

    async def next(self) -> list[KeyInfo]:
        query = urllib.parse.urlencode({name: value for name, value in self._query.items() if value})
        page = await get_document(self._nodes, "/v1/kv?" + query, is_page) or {}
        self._query["after"] = page.get("next", "")  # where the next page begins; "" after the last page
        self.more = bool(self._query["after"])
        return [self._key(found) for found in page.get("keys") or ()]

    def _key(self, found: Mapping[str, Any]) -> KeyInfo:
        value = base64.b64decode(found.get("value_base64") or "") if self._query["values"] else None
        return KeyInfo(found["key"], found["version"], found["token"], found.get("lease", ""), value)

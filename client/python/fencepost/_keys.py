"""Reads keys, and builds the requests for guarded writes and transactions. The callers send those requests.

The functions named is_* and _is_* tell a node's answer from the JSON of another server, such as a proxy (C2).

A Request's third argument is a function that returns its body. Its `expect` is one of the is_* functions, or the name
of a field that the answer must have. A Call sends a Request with all its retries, to the nodes that Nodes knows."""

import base64
import dataclasses
import json
from collections.abc import Mapping, Sequence
from typing import Any

from ._arguments import check_index, check_name, path_of
from ._cluster.calls import Call, Expect, Request
from ._cluster.nodes import Nodes
from ._errors import Refused

Value = bytes | bytearray | memoryview | str


@dataclasses.dataclass(frozen=True)
class Entry:
    """A key's value, with its metadata."""

    value: bytes
    version: int
    token: int  # the fencing token of the write
    lease: str  # the lease that owns the key; "" if any lease may write it


@dataclasses.dataclass(frozen=True)
class Put:
    """Writes a key in a transaction. With if_version=0, the transaction succeeds only if the key has no value."""

    key: str
    value: Value
    if_version: int | None = None


@dataclasses.dataclass(frozen=True)
class Delete:
    """Deletes a key in a transaction."""

    key: str
    if_version: int | None = None


@dataclasses.dataclass(frozen=True)
class Check:
    """Makes a transaction conditional on the version of a key. The key may belong to another lease."""

    key: str
    if_version: int


Op = Put | Delete | Check


async def get_document(nodes: Nodes, path: str, expect: Expect) -> Mapping[str, Any] | None:
    """Sends a GET request, and returns the answer's JSON body, or None if there is no such key or lease."""
    request = Request("GET", path, headers={"Accept": "application/json"}, expect=expect)
    await nodes.await_lookups()  # waits briefly for DNS
    try:
        return (await Call(nodes, request).run()).response.document
    except Refused as e:
        # A wrong path, as from an endpoint with a wrong prefix, gets not_found too. Only the message tells the two
        # apart.
        if e.code == "not_found" and "no such path" not in str(e):
            return None
        raise


def _is_ours(answer: Mapping[str, Any], *fields: str) -> bool:
    """Reports whether an answer looks like a node's. It does if it has a field whose name is typical of our API, or if
    all its fields are among `fields`.

    It need not have all of `fields`, because a test's fake node may leave some out."""
    uncommon = answer.keys() & {"watermark", "value_base64", "expires_in_ms"}
    return bool(uncommon) or answer.keys() <= set(fields)


def _is_key(answer: Mapping[str, Any]) -> bool:
    return isinstance(answer.get("version"), int) and _is_ours(answer, "key", "version", "token", "lease", "content_type")


def is_page(answer: Mapping[str, Any]) -> bool:
    """Reports whether an answer looks like one page of a list of keys."""
    keys = answer.get("keys")
    has_key = isinstance(keys, list) and any(isinstance(found, dict) and "key" in found for found in keys)
    # It must have "keys", and also one more sign: a next page, an item with a "key", or no foreign fields.
    return "keys" in answer and ("next" in answer or has_key or _is_ours(answer, "keys"))


async def read(nodes: Nodes, key: str) -> Entry | None:
    found = await get_document(nodes, path_of("kv", key), _is_key)
    if found is None:
        return None
    return Entry(base64.b64decode(found.get("value_base64") or ""), found["version"], found.get("token", 0), found.get("lease", ""))


def put(token: int, key: str, value: Value, if_version: int | None) -> Request:
    data = _bytes(value)
    return Request("PUT", path_of("kv", key), lambda: data, _guard(token, if_version), expect=_is_key)


def delete(token: int, key: str, if_version: int | None) -> Request:
    return Request("DELETE", path_of("kv", key), headers=_guard(token, if_version), expect="deleted")


def _is_txn(answer: Mapping[str, Any]) -> bool:
    complete = isinstance(answer.get("version"), int) and bool(answer.get("results"))
    # It must have "results", and either be complete or have no foreign fields.
    return "results" in answer and (complete or _is_ours(answer, "version", "results"))


def txn(token: int, ops: Sequence[Op]) -> Request:
    body = json.dumps({"token": token, "guard": "held", "ops": [_op(op) for op in ops]}).encode()
    return Request("POST", "/v1/txn", lambda: body, expect=_is_txn)


def txn_by_lease(writes: Mapping[str, tuple[int, Sequence[Op]]]) -> Request:
    """Returns the request for a transaction under several leases. writes maps each lease's name to (its token, its
    operations)."""
    tokens = {name: token for name, (token, _) in writes.items()}
    # Each put or delete names the lease that makes it. A Check writes nothing, so it needs no lease.
    fields = [_op(op) if isinstance(op, Check) else {**_op(op), "lease": name} for name, (_, ops) in writes.items() for op in ops]
    body = json.dumps({"tokens": tokens, "guard": "held", "ops": fields}).encode()
    return Request("POST", "/v1/txn", lambda: body, expect=_is_txn)


def _guard(token: int, if_version: int | None) -> dict[str, str]:
    """Returns the headers of a guarded write. An if_version of 0 requires that the key has no value."""
    headers = {"Fencing-Token": str(token), "Fencing-Guard": "held"}
    if if_version is not None:
        # check_index validates the version and returns it, so a version of 0 selects If-None-Match.
        headers.update({"If-Match": f'"{if_version}"'} if check_index("if_version", if_version) else {"If-None-Match": "*"})
    return headers


def _op(op: Op) -> dict[str, Any]:
    """Validates an operation of a transaction, and returns its JSON fields."""
    if not isinstance(op, (Put, Delete, Check)):
        raise TypeError(f"each operation of txn() must be a Put, Delete or Check, not {type(op).__name__}")
    check_name(op.key)
    fields: dict[str, Any] = {"op": "check" if isinstance(op, Check) else "delete", "key": op.key}
    if isinstance(op, Put):
        fields.update(op="put", value_base64=base64.b64encode(_bytes(op.value)).decode())
    if isinstance(op, Check) or op.if_version is not None:
        fields["if_version"] = check_index("if_version", op.if_version)
    return fields


def _bytes(value: Value) -> bytes:
    if not isinstance(value, (bytes, bytearray, memoryview, str)):
        raise TypeError(f"the value must be bytes or str, not {type(value).__name__}" + (": delete() removes a key" if value is None else ""))
    return value.encode() if isinstance(value, str) else bytes(value)

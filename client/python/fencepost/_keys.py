"""Reads of keys, and the requests of guarded writes."""

from __future__ import annotations

import base64
import dataclasses
import json
from collections.abc import Mapping, Sequence
from typing import Any, Union

from ._arguments import check_index, check_name, path_of
from ._cluster.calls import Call, Expect, Request
from ._cluster.nodes import Nodes
from ._errors import Refused

Value = Union[bytes, bytearray, memoryview, str]


@dataclasses.dataclass(frozen=True)
class Entry:
    """A key that has a value."""

    value: bytes
    version: int
    token: int  # of the write
    lease: str  # that owns the key; "": any lease can write it


@dataclasses.dataclass(frozen=True)
class Put:
    """Writes a key in a transaction. if_version=0: only if it has no value."""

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
    """Lets a transaction depend on the version of a key, which may be another lease's."""

    key: str
    if_version: int


Op = Union[Put, Delete, Check]


async def get_document(nodes: Nodes, path: str, expect: Expect) -> Mapping[str, Any] | None:
    """None: there is no such key or lease."""
    request = Request("GET", path, headers={"Accept": "application/json"}, expect=expect)
    await nodes.await_lookups()
    try:
        return (await Call(nodes, request).run()).response.document
    except Refused as e:
        if e.code == "not_found" and "no such path" not in str(e):  # only the text tells a wrong sub-path
            return None
        raise


def _is_ours(answer: Mapping[str, Any], *fields: str) -> bool:
    """Whether an answer has an uncommon name of the API, or only these fields. A test's fake node may leave some out."""
    uncommon = answer.keys() & {"watermark", "value_base64", "expires_in_ms"}
    return bool(uncommon) or answer.keys() <= set(fields)


def _is_key(answer: Mapping[str, Any]) -> bool:
    return isinstance(answer.get("version"), int) and _is_ours(answer, "key", "version", "token", "lease", "content_type")


def is_page(answer: Mapping[str, Any]) -> bool:
    keys = answer.get("keys")
    has_key = isinstance(keys, list) and any(isinstance(found, dict) and "key" in found for found in keys)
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
    return "results" in answer and (complete or _is_ours(answer, "version", "results"))


def txn(token: int, ops: Sequence[Op]) -> Request:
    body = json.dumps({"token": token, "guard": "held", "ops": [_op(op) for op in ops]}).encode()
    return Request("POST", "/v1/txn", lambda: body, expect=_is_txn)


def txn_by_lease(writes: Mapping[str, tuple[int, Sequence[Op]]]) -> Request:
    """Takes the token and the operations of each lease, by its name."""
    tokens = {name: token for name, (token, _) in writes.items()}
    fields = [_op(op) if isinstance(op, Check) else {**_op(op), "lease": name} for name, (_, ops) in writes.items() for op in ops]
    body = json.dumps({"tokens": tokens, "guard": "held", "ops": fields}).encode()
    return Request("POST", "/v1/txn", lambda: body, expect=_is_txn)


def _guard(token: int, if_version: int | None) -> dict[str, str]:
    headers = {"Fencing-Token": str(token), "Fencing-Guard": "held"}
    if if_version is not None:
        headers.update({"If-Match": f'"{if_version}"'} if check_index("if_version", if_version) else {"If-None-Match": "*"})
    return headers


def _op(op: Op) -> dict[str, Any]:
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

"""Gives Schemathesis real fencing tokens and locks, without which nearly every write would be refused."""

import json
import os
import random
import re
from urllib.parse import quote, unquote

import requests
import schemathesis
from schemathesis.core.failures import AcceptedNegativeData

URL = os.environ["FENCEPOST_ENDPOINTS"]
HOUR_MS = 3_600_000
LARGEST_NUMBER = 2**53 - 1
LONGEST_WAIT_MS = 10
WRITER = "schemathesis-writer"

sample = random.Random(1)
uploads = set()  # the states that Schemathesis has made up
session = requests.Session()
session.headers["Authorization"] = "Bearer " + os.environ["FENCEPOST_AUTH_TOKEN"]
session.trust_env = False
session.verify = os.environ["FENCEPOST_TLS_CA"]


def address_of(lease):
    return f"{URL}/v1/leases/{quote(lease, safe='', errors='replace')}"


def token_of(name):
    """Acquires the lease, or finds its present token. None if the name is not valid."""
    address = address_of(name)
    answer = session.post(address + "/acquire", json={"holder": "schemathesis", "ttl_ms": HOUR_MS})
    if answer.status_code == 409:
        answer = session.get(address)
    return answer.json().get("token") if answer.ok else None


def is_number(value, largest):
    return type(value) is int and 1 <= value <= largest


def wants_real_token(value):
    """Invalid tokens stay, and so does one in four of those that were never issued."""
    return is_number(value, LARGEST_NUMBER) and value % 4 != 3


def replace_token(document, lease):
    if isinstance(document, dict) and isinstance(lease, str) and wants_real_token(document.get("token")):
        document["token"] = token_of(lease) or document["token"]


def is_sampled():
    """Three of four requests are prepared. The others meet whatever state there is."""
    return sample.random() < 0.75


def name_in_path(case):
    return unquote(str(case.path_parameters.get("name", "")))


def prepare_acquire(case):
    if isinstance(case.body, dict) and is_number(case.body.get("wait_ms"), 24 * HOUR_MS):
        case.body["wait_ms"] = min(case.body["wait_ms"], LONGEST_WAIT_MS)
    name = name_in_path(case)
    if is_sampled():
        session.post(address_of(name) + "/release", json={"token": token_of(name)})


def prepare_lease_call(case):
    replace_token(case.body, name_in_path(case))


def prepare_renew_many(case):
    renewals = case.body.get("leases") if isinstance(case.body, dict) else None
    for renewal in renewals[:3] if isinstance(renewals, list) else []:
        if isinstance(renewal, dict):
            replace_token(renewal, renewal.get("name"))


def prepare_txn(case):
    replace_token(case.body, WRITER)


def prepare_write(case):
    token = str(case.headers.get("Fencing-Token", "1"))
    if token.isascii() and token.isdigit() and wants_real_token(int(token)):
        case.headers["Fencing-Token"] = str(token_of(WRITER))


def prepare_read_of_key(case):
    key = str(case.path_parameters.get("key", ""))
    if is_sampled():
        session.put(f"{URL}/v1/kv/{key}", data=b"\x00\xff", headers={"Fencing-Token": str(token_of(WRITER))})


def prepare_read_of_lease(case):
    if is_sampled():
        token_of(name_in_path(case))


def prepare_state(case):
    """Locks the state, and stores one to read or delete."""
    name = str(case.path_parameters.get("name", ""))
    if not is_sampled():
        return
    lock = {"ID": "schemathesis"}
    session.request("LOCK", f"{URL}/tf/{name}", json={**lock, "Who": "schemathesis"})
    session.post(f"{URL}/tf/{name}", params=lock, json={"version": 4, "serial": 1, "lineage": "x"})
    if isinstance(case.query.get("ID", ""), str):
        case.query.update(lock)


def prepare_deletion_of_state(case):
    """A deletion without all=true or earlier=true is refused."""
    prepare_state(case)
    if is_sampled() and "all" not in case.query and "earlier" not in case.query:
        case.query["all"] = "true"


def prepare_file(case):
    if is_sampled():
        case.path_parameters["file"] = "style.css"


def prepare_idempotency_key(case):
    """Schemathesis often uses the same key for different requests, which would be refused."""
    key = case.headers.get("Idempotency-Key")
    if isinstance(key, str) and re.fullmatch("[!-~]{1,128}", key) and is_sampled():
        case.headers["Idempotency-Key"] = sample.randbytes(16).hex()


PREPARE = {
    "acquire": prepare_acquire,
    "renew": prepare_lease_call,
    "release": prepare_lease_call,
    "renewMany": prepare_renew_many,
    "getLease": prepare_read_of_lease,
    "getHistory": prepare_read_of_lease,
    "txn": prepare_txn,
    "putKey": prepare_write,
    "deleteKey": prepare_write,
    "fenceKey": prepare_write,
    "getKey": prepare_read_of_key,
    "getState": prepare_state,
    "putState": prepare_state,
    "deleteState": prepare_deletion_of_state,
    "webPagePart": prepare_file,
}


def operation_of(case):
    return case.operation.definition.raw["operationId"]


@schemathesis.hook
def before_call(context, case, kwargs):
    prepare_idempotency_key(case)
    prepare = PREPARE.get(operation_of(case))
    if prepare:
        prepare(case)


def has_null(value):
    if isinstance(value, dict):
        return any(member is None or has_null(member) for member in value.values())
    return isinstance(value, list) and any(has_null(element) for element in value)


def has_other_spelling(value: object, path: str = "") -> bool:
    """Finds a number that is in quotes, or an empty map that is written as []."""
    if isinstance(value, dict):
        return any(has_other_spelling(member, f"{path}/{name}") for name, member in value.items())
    if isinstance(value, list):
        is_empty_map = not value and path in ("/metadata", "/tokens")
        return is_empty_map or any(has_other_spelling(element, path) for element in value)
    is_number = re.search(r"^/tokens/|/(token|\w+_ms|slots|take|if_version|ticket|attempt|as_of|index|limit)$", path)
    return bool(is_number) and isinstance(value, str) and value.isascii() and value.isdigit()


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """The document says in words, not in its schemas, which nulls and spellings are accepted, and that a state is stored as it is."""
    if operation_of(case) == "getState" and response.status_code == 200:
        return response.content not in uploads
    if not isinstance(failure, AcceptedNegativeData):
        return True
    return operation_of(case) != "putState" and not has_null(case.body) and not has_other_spelling(case.body)


@schemathesis.hook
def after_call(context, case, response):
    """Records each answer, so that the test can tell which calls have succeeded."""
    if operation_of(case) == "putState":
        body = response.request.body or b""
        uploads.add(body.encode() if isinstance(body, str) else body)
    with open("answers.jsonl", "a") as answers:
        print(json.dumps({"call": operation_of(case), "status": response.status_code}), file=answers)

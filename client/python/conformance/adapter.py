"""Lets scripts/tests/conformance drive the Python client: adapter.py sync, or adapter.py async.
The protocol is in docs/reference/clients.md."""

import asyncio
import base64
import ctypes
import json
import math
import os
import pathlib
import queue
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

import fencepost

Fields = dict[str, Any]
OUTCOMES = {
    fencepost.OutcomeUnknown: "unknown",
    fencepost.LeaseLost: "lost",
    fencepost.Refused: "refused",
    fencepost.Unavailable: "unavailable",
    asyncio.CancelledError: "cancelled",
    KeyboardInterrupt: "cancelled",
}
ABILITIES = ["hooks", "nested", "busy", "slots", "lease", "list", "several", "lead", "mirror"]
output = threading.Lock()


def say(request: Fields, **fields: Any) -> None:
    line = json.dumps({"id": request["id"], **fields}) + "\n"
    with output:
        # print would write the line break separately, and a cancellation's KeyboardInterrupt could come before it.
        sys.stdout.write(line)
        sys.stdout.flush()


def say_error(request: Fields, error: BaseException) -> None:
    outcome = next((outcome for kind, outcome in OUTCOMES.items() if isinstance(error, kind)), "failed")
    say(request, outcome=outcome, code=getattr(error, "code", ""), message=f"{type(error).__name__}: {error}")


def say_seen(request: Fields, event: fencepost.Event) -> None:
    say(request, event="seen", index=event.index, kind=event.kind, name=event.key or event.name)


def say_view(request: Fields, view: fencepost.View) -> None:
    keys = {name: {"value_base64": base64.b64encode(key.value).decode(), "content_type": key.content_type, "version": key.version} for name, key in view.keys.items()}
    leases = {name: [holder_fields(one) for one in held] for name, held in view.leases.items()}
    say(request, event="view", index=view.index, current=view.current, keys=keys, leases=leases)


def holder_fields(one: fencepost.Holder | fencepost.MirroredHolder) -> Fields:
    return {"holder": one.holder, "token": one.token, "metadata": dict(one.metadata)}


def hooks_of(mode: str) -> fencepost.Hooks:
    def report(kind: str, name: str, **fields: Any) -> None:
        say({"id": 0}, event="hook", kind=kind, name=name, **fields)
        if mode == "throw":
            raise RuntimeError("the hook has failed")
        if mode == "block":
            threading.Event().wait()

    return fencepost.Hooks(
        waiting=lambda name: report("waiting", name),
        acquired=lambda lease, waited: report("acquired", lease.name, token=lease.token, waited_ms=round(waited * 1000)),
        renewal_failed=lambda lease, error: report("renewal_failed", lease.name, token=lease.token, message=str(error)),
        lost=lambda lease, error: report("lost", lease.name, token=lease.token, message=str(error)),
        released=lambda lease: report("released", lease.name, token=lease.token),
    )


def client_options(request: Fields) -> Fields:
    credentials = {name: request.get(name) for name in ("auth_token", "auth_token_file", "tls_ca", "tls_cert", "tls_key")}
    hooks = hooks_of(request["hooks"]) if request.get("hooks") else None
    patience = request["patience_ms"] / 1000 if "patience_ms" in request else None
    return {"endpoints": request["endpoints"], "patience": patience, "hooks": hooks, **credentials}


def lease_options(request: Fields) -> Fields:
    wait = request["wait_ms"]
    optional: Fields = {name: request[name] for name in ("slots", "take", "metadata") if name in request}
    return {"ttl": request["ttl_ms"] / 1000, "wait": math.inf if wait < 0 else wait / 1000, "holder": request["holder"], **optional}


def lead_options(request: Fields) -> Fields:
    return {"ttl": request["ttl_ms"] / 1000, "holder": request["holder"]}


def once_options(request: Fields) -> Fields:
    per = request["per_ms"] / 1000 if request.get("per_ms") else None
    return {"per": per, "value": request.get("for"), "at_most_once": request.get("at_most_once", False), **lease_options(request)}


def value_of(fields: Fields) -> Any:
    return fields["text"] if "text" in fields else base64.b64decode(fields.get("value_base64", ""))


def op_of(op: Fields) -> Any:
    if op["op"] == "put":
        return fencepost.Put(op["key"], value_of(op), op.get("if_version"))
    return fencepost.Check(op["key"], op["if_version"]) if op["op"] == "check" else fencepost.Delete(op["key"], op.get("if_version"))


def write(client: Any, leases: dict[int, Any], request: Fields) -> Any:
    """Returns the version, or with an AsyncLease its awaitable."""
    lease = leases[request["call"]]
    if request.get("also"):
        calls = [request["call"], *request["also"]]
        return client.txn({leases[call]: [op_of(op) for op in request["ops"] if op.get("call", request["call"]) == call] for call in calls})
    if request["op"] == "txn":
        return lease.txn(*map(op_of, request["ops"]))
    if request["op"] == "put":
        return lease.put(request["key"], value_of(request), if_version=request.get("if_version"))
    return lease.delete(request["key"], if_version=request.get("if_version"))


def found(entry: fencepost.Entry | None) -> Fields:
    return {"found": True, "value_base64": base64.b64encode(entry.value).decode(), "version": entry.version} if entry else {"found": False}


def holders(lease: fencepost.LeaseInfo | None) -> Fields:
    return {"holders": [holder_fields(one) for one in (lease.holders if lease else ())]}


def check(lease: fencepost.Lease | fencepost.AsyncLease, request: Fields) -> None:
    if path := request.get("block_until"):
        say(request, event="blocked")
        while not os.path.exists(path):
            time.sleep(0.01)
    lease.check()


def busy(request: Fields) -> Iterator[None]:
    say(request, event="blocked")
    while not os.path.exists(request["block_until"]):
        time.sleep(request["block_ms"] / 1000)
        yield


def is_nested(request: Fields) -> bool:
    return request["op"] == "hold" and "call" in request


class Sync:
    """Runs each request in a thread."""

    def __init__(self) -> None:
        self.threads: dict[int, threading.Thread] = {}
        self.leases: dict[int, fencepost.Lease] = {}
        self.inboxes: dict[int, queue.SimpleQueue[Fields]] = {}  # of the requests for each work: finish, a nested hold, or cancel

    def main(self) -> None:
        for line in sys.stdin.buffer:
            request = json.loads(line)
            self.inboxes[request["id"]] = queue.SimpleQueue()
            if is_nested(request):
                self.inboxes[request["call"]].put(request)
                continue
            thread = self.threads[request["id"]] = threading.Thread(target=self.answer, args=(request,), daemon=True)
            thread.start()

    def answer(self, request: Fields) -> None:
        try:
            result = self.serve(request)
        except (Exception, KeyboardInterrupt) as e:  # noqa: BLE001 - each error is a result
            say_error(request, e)
        else:
            say(request, outcome="ok", **result or {})

    def serve(self, request: Fields) -> Fields | None:
        op = request["op"]
        if op == "connect":
            self.client = fencepost.Client(**client_options(request))
            return {"abilities": ABILITIES}
        elif op == "hold":
            with fencepost.Lease(request["name"], client=self.client, **lease_options(request)) as lease:
                self.work(request, lease)
        elif op == "lead":
            self.client.lead(request["name"], lambda lease: self.work(request, lease), **lead_options(request))
        elif op == "once":
            return {"ran": self.client.once(request["name"], lambda lease, run: self.work(request, lease), **once_options(request)).ran}
        elif op == "finish":
            self.inboxes[request["call"]].put(request)
        elif op == "cancel":  # Ctrl-C, for a thread that is not the main one
            if (thread := self.threads[request["call"]]).is_alive():
                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident or 0), ctypes.py_object(KeyboardInterrupt))
                self.inboxes[request["call"]].put(request)  # wakes its work
        elif op == "check":
            check(self.leases[request["call"]], request)
        elif op == "get":
            return found(self.client.read(request["key"]))
        elif op == "lease":
            return holders(self.client.read_lease(request["name"]))
        elif op == "list":
            return {"keys": [key.key for key in self.client.list_keys(request["prefix"])]}
        elif op == "busy":
            for _ in busy(request):
                pass
        elif op == "watch":
            with self.client.watch(request["prefix"], start=request["from"]) as events:
                for event in events:
                    say_seen(request, event)
        elif op == "mirror":
            with self.client.mirror(request["prefix"], kind=request.get("kind")) as views:
                for view in views:
                    time.sleep(request.get("pause_ms", 0) / 1000)
                    say_view(request, view)
        else:
            return {"version": write(self.client, self.leases, request) or 0}
        return None

    def work(self, request: Fields, lease: fencepost.Lease) -> None:
        self.leases[request["id"]] = lease
        say(request, event="held", token=lease.token)
        order: Fields = {}
        while order.get("op") != "finish":
            lease.check()
            try:
                order = self.inboxes[request["id"]].get(timeout=len(self.leases) / 100)  # all works together poll 100 times a second
            except queue.Empty:
                continue
            if is_nested(order):
                self.answer(order)
        if order.get("fail"):
            raise RuntimeError("the work has failed")


class Async:
    """Runs each request in a task."""

    def __init__(self) -> None:
        self.tasks: dict[int, asyncio.Task[None]] = {}
        self.leases: dict[int, fencepost.AsyncLease] = {}
        self.inboxes: dict[int, asyncio.Queue[Fields]] = {}

    async def main(self) -> None:
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            request = json.loads(line)
            self.inboxes[request["id"]] = asyncio.Queue()
            if is_nested(request):
                self.inboxes[request["call"]].put_nowait(request)
                continue
            self.tasks[request["id"]] = asyncio.create_task(self.answer(request))
            await asyncio.sleep(0)  # a task that is cancelled before it starts would not answer

    async def answer(self, request: Fields) -> None:
        try:
            result = await self.serve(request)
        except (Exception, asyncio.CancelledError) as e:  # noqa: BLE001 - each error is a result
            say_error(request, e)
        else:
            say(request, outcome="ok", **result or {})

    async def serve(self, request: Fields) -> Fields | None:
        op = request["op"]
        if op == "connect":
            self.client = fencepost.AsyncClient(**client_options(request))
            return {"abilities": ABILITIES}
        elif op == "hold":
            async with fencepost.AsyncLease(request["name"], client=self.client, **lease_options(request)) as lease:
                await self.work(request, lease)
        elif op == "lead":
            await self.client.lead(request["name"], lambda lease: self.work(request, lease), **lead_options(request))
        elif op == "once":
            return {"ran": (await self.client.once(request["name"], lambda lease, run: self.work(request, lease), **once_options(request))).ran}
        elif op == "finish":
            self.inboxes[request["call"]].put_nowait(request)
        elif op == "cancel":
            self.tasks[request["call"]].cancel()
        elif op == "check":
            check(self.leases[request["call"]], request)
        elif op == "get":
            return found(await self.client.read(request["key"]))
        elif op == "lease":
            return holders(await self.client.read_lease(request["name"]))
        elif op == "list":
            return {"keys": [key.key async for key in self.client.list_keys(request["prefix"])]}
        elif op == "busy":
            for _ in busy(request):
                await asyncio.sleep(0)
        elif op == "watch":
            async with self.client.watch(request["prefix"], start=request["from"]) as events:
                async for event in events:
                    say_seen(request, event)
        elif op == "mirror":
            async with self.client.mirror(request["prefix"], kind=request.get("kind")) as views:
                async for view in views:
                    await asyncio.sleep(request.get("pause_ms", 0) / 1000)
                    say_view(request, view)
        else:
            return {"version": await write(self.client, self.leases, request) or 0}
        return None

    async def work(self, request: Fields, lease: fencepost.AsyncLease) -> None:
        self.leases[request["id"]] = lease
        say(request, event="held", token=lease.token)
        while is_nested(order := await self.inboxes[request["id"]].get()):
            await self.answer(order)
        if order.get("fail"):
            raise RuntimeError("the work has failed")


if __name__ == "__main__":
    if sys.argv[1:] == ["sync"]:
        Sync().main()
    elif sys.argv[1:] == ["async"]:
        asyncio.run(Async().main())
    else:
        sys.exit("usage: adapter.py sync|async")

"""Leases of a fencepost cluster, and writes that only their holder can make.

    from fencepost import Lease

    with Lease("nightly", ttl=10, wait=60) as lease:
        for page in pages:
            lease.check()                    # raises LeaseLost
            lease.put("report", build(page)) # so does this

A thread renews the lease until the block ends. Nothing interrupts your program when the lease is
lost. It learns of that from check(), from the next write, and at the end of the block: each raises
LeaseLost. The lease counts as lost before anybody else can get it, even if no node answers.

A child of os.fork() does not hold its parent's lease: check() and writes raise LeaseLost there, and
the end of the block does nothing.

To guard a database of your own, pass it lease.token.

The nodes are those in the environment variable FENCEPOST_ENDPOINTS, or a Client's. It needs only
the standard library, and Python 3.9 or newer.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import logging
import math
import os
import random
import socket
import ssl
import threading
import time
import urllib.parse
import uuid
from types import TracebackType
from typing import Any, Callable, Mapping, NamedTuple, Optional, Sequence, Tuple, Type

__all__ = ["Client", "Error", "Held", "Lease", "LeaseLost", "OutcomeUnknown", "Refused", "Unavailable"]

_log = logging.getLogger("fencepost")

LOCAL_CLUSTER = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003"  # of 'make cluster'
CONNECT_SECONDS = 1.0  # for a connection: then the next node is asked
ATTEMPT_SECONDS = 2.0  # for one answer, likewise
PATIENCE_SECONDS = 30.0  # for all attempts of a call together, beside the time in a queue
LONGEST_WAIT_SECONDS = 300.0  # that the cluster accepts in one request
QUEUE_SECONDS = 240.0  # that one attempt stands in a queue; the next one finds the place kept
PROBE_SECONDS = 0.5  # between checks that the node works meanwhile: without a client, a place is kept for 2 s
MARGIN = 0.1  # of the TTL: how much earlier the lease is given up

# The codes of status 503. Any other 503 comes from a proxy, which may have passed the request on.
_NOT_APPLIED = ("no_leader", "shutting_down", "overloaded", "not_ready", "not_live")


class Error(Exception):
    """Every error of this module."""


class Refused(Error):
    """The cluster said no, and nothing was changed. The code says why, such as "wrong_lease"."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        self.status = status
        self.code = str(problem.get("code", ""))
        self.reason = str(problem.get("reason", ""))
        super().__init__(f"{self.code or status}: {problem.get('detail') or problem.get('title') or 'no details'}")


class Held(Refused):
    """Somebody else holds the lease."""


class LeaseLost(Error):
    """The lease has ended. Stop the work: somebody else may do it now."""


class Unavailable(Error):
    """No node has answered, and nothing was changed."""


class OutcomeUnknown(Error):
    """No node has answered, but the change may have been made."""


def _clocks() -> Tuple[float, float]:
    """The monotonic clock may stand still while the machine sleeps, and the wall clock can be set
    back. What has ended by either of them has ended."""
    return time.monotonic(), time.time()


class _Answer(NamedTuple):
    body: bytes
    sent: Tuple[float, float]  # when the attempt began that was answered


class Client:
    """Calls a cluster through any of its nodes. Threads can share it."""

    def __init__(
        self,
        endpoints: Optional[Sequence[str]] = None,
        *,
        auth_token: Optional[str] = None,
        tls: Optional[ssl.SSLContext] = None,
    ) -> None:
        """What is not given comes from the variables that the fencepost program reads:
        FENCEPOST_ENDPOINTS, _AUTH_TOKEN, _TLS_CA, _TLS_CERT and _TLS_KEY."""
        env = os.environ
        if endpoints is None:
            endpoints = env.get("FENCEPOST_ENDPOINTS", LOCAL_CLUSTER).split(",")
        self._nodes = [urllib.parse.urlsplit(e if "://" in e else "http://" + e) for e in endpoints]
        for node in self._nodes:
            if node.scheme not in ("http", "https") or not node.hostname or node.path.strip("/"):
                raise ValueError(f"{node.geturl()!r} is not a URL like http://host:port")
        self._at = 0  # the node to ask: one that works is asked again
        self._auth_token = env.get("FENCEPOST_AUTH_TOKEN") if auth_token is None else auth_token
        if tls is None and any(node.scheme == "https" for node in self._nodes):
            tls = ssl.create_default_context(cafile=env.get("FENCEPOST_TLS_CA") or None)
            if env.get("FENCEPOST_TLS_CERT"):
                tls.load_cert_chain(env["FENCEPOST_TLS_CERT"], env.get("FENCEPOST_TLS_KEY") or None)
        self._tls = tls

    def get(self, key: str) -> Optional[bytes]:
        """The newest value of a key, or None."""
        try:
            return self._call("GET", _path("kv", key)).body
        except Refused as e:
            if e.code == "not_found":
                return None
            raise

    def _call(
        self,
        method: str,
        path: str,
        body: Callable[[], bytes] = lambda: b"",
        headers: Mapping[str, str] = {},
        *,
        key: str = "",
        attempt: float = ATTEMPT_SECONDS,
        patience: float = PATIENCE_SECONDS,
        queue_until: float = 0.0,
        before: Callable[[], None] = lambda: None,
    ) -> _Answer:
        """Asks one node after the other until one decides. All attempts have the same
        Idempotency-Key, so the cluster makes the change only once. An exception of before, which is
        called before each attempt, ends the call. Until queue_until, the cluster may let us wait."""
        headers = {"Idempotency-Key": key or uuid.uuid4().hex, **headers}
        if self._auth_token:
            headers["Authorization"] = "Bearer " + self._auth_token
        give_up, attempts, unknown = max(time.monotonic(), queue_until) + patience, 0, False
        last: Optional[Exception] = None
        while attempts == 0 or time.monotonic() < give_up:
            try:
                before()
            except LeaseLost as lost:
                if unknown:
                    raise OutcomeUnknown(f"{method} {path}: the lease was lost before an answer came") from lost
                raise
            at, attempts, sent = self._at, attempts + 1, _clocks()
            connection = self._connection(at, min(CONNECT_SECONDS, attempt))
            try:
                try:
                    connection.connect()
                except OSError as e:
                    last = e  # and nothing was sent
                else:
                    connection.sock.settimeout(attempt)
                    with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # the node may refuse without reading all
                        connection.request(method, path, body(), headers)
                    if time.monotonic() < queue_until:
                        response = self._queued(connection, at, queue_until + attempt)
                    else:
                        response = connection.getresponse()
                    if response is None:
                        unknown = True
                        continue  # at this node, since it works
                    text = response.read()
                    if response.status == 200 and (method == "GET" or _document(text)):
                        return _Answer(text, sent)
                    refused = last = _refusal(response.status, text)
                    if response.status in (404, 409, 412, 422) and refused.code:
                        raise refused  # whatever became of earlier attempts
                    if 200 < response.status < 500:
                        self._leave(at)  # another node may know newer permissions
                        unknown = unknown or refused.code == "key_expired"
                        if unknown and method != "GET":
                            break
                        raise refused
                    unknown = unknown or refused.code not in _NOT_APPLIED
            except (OSError, http.client.HTTPException) as e:
                last, unknown = e, True
            finally:
                connection.close()
            self._leave(at)
            if attempts % len(self._nodes) == 0:
                time.sleep(random.uniform(0.05, 0.25))
        if unknown and method != "GET":
            raise OutcomeUnknown(f"{method} {path}: it may have happened, but no node has said so: {last}") from last
        raise Unavailable(f"{method} {path}: no node has answered: {last}") from last

    def _leave(self, at: int) -> None:
        self._at = (at + 1) % len(self._nodes)

    def _queued(self, connection: http.client.HTTPConnection, at: int, until: float) -> Optional[http.client.HTTPResponse]:
        """The answer to a request that waits in a queue; None if it still waits at the end. Checks
        beside it that the node works, and raises an error if it does not."""
        until = min(until, time.monotonic() + QUEUE_SECONDS)
        connection.sock.settimeout(PROBE_SECONDS)
        probe = self._connection(at, CONNECT_SECONDS)
        try:
            while True:
                try:
                    return connection.getresponse()
                except socket.timeout:
                    if time.monotonic() >= until:
                        return None
                probe.request("GET", "/livez")
                probe.getresponse().read()
        finally:
            probe.close()

    def _connection(self, at: int, timeout: float) -> http.client.HTTPConnection:
        node = self._nodes[at]
        assert node.hostname  # __init__ has looked
        if node.scheme == "https":
            return http.client.HTTPSConnection(node.hostname, node.port or 443, timeout=timeout, context=self._tls)
        return http.client.HTTPConnection(node.hostname, node.port or 80, timeout=timeout)


class Lease:
    """Holds a lease from the beginning of a with block to its end.

    ttl is how many seconds others wait if this process dies, and how long the lease is kept while no
    node answers. wait is how long to stand in the queue; without it, a lease that somebody else holds
    raises Held. math.inf waits for ever. Make a new Lease for each block.
    """

    def __init__(
        self,
        name: str,
        ttl: float = 10.0,
        *,
        wait: float = 0.0,
        holder: Optional[str] = None,
        client: Optional[Client] = None,
    ) -> None:
        self.name = name
        self.token = 0  # greater than that of every earlier holder
        self._in_use = threading.Lock()  # from the beginning of a block to its end
        self._pid = os.getpid()  # of the holder
        self._ttl, self._wait = ttl, wait
        self._holder = holder or f"{socket.gethostname()}/{os.getpid()}"
        self._client = client or Client()
        self._lock = threading.Lock()  # guards deadline and ended
        self._deadline: Tuple[float, ...] = ()  # on each clock
        self._ended = "it was not acquired"  # why; "": it is held
        self._stop = threading.Event()
        self._renewals = threading.Thread()

    def __enter__(self) -> Lease:
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError(f"this Lease of {self.name} is in use: make a new one for each block")
        try:
            return self._begin()
        except BaseException:
            self._in_use.release()
            raise

    def _begin(self) -> Lease:
        answer = self._acquire()
        self._pid, self.token = os.getpid(), _document(answer.body)["token"]
        self._deadline, self._ended = self._until(answer), ""
        try:
            self.check()
        except LeaseLost:  # the answer was too late, or read too late
            self._release()
            raise
        self._stop = threading.Event()
        self._renewals = threading.Thread(target=self._renew, name=f"renews {self.name}", daemon=True)
        self._renewals.start()
        return self

    def __exit__(self, kind: Optional[Type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]) -> None:
        if os.getpid() != self._pid:
            return  # the lease is the parent's
        lost: Optional[LeaseLost] = None
        try:
            self.check()
        except LeaseLost as e:
            lost = e
        try:
            self._end("it was released")
            self._stop.set()
            self._renewals.join()
            released = self._release()  # also if it counts as lost here: the cluster may think otherwise
        finally:
            self._in_use.release()
        if lost is None and not released:
            lost = LeaseLost(f"lease {self.name} (token {self.token}) had ended before it was released")
        if lost is not None and error is None:
            raise lost

    def check(self) -> None:
        """Raises LeaseLost if the lease has ended. It only looks at the clock, so call it often."""
        if os.getpid() != self._pid:  # look before taking the lock: the fork may have copied it locked
            raise LeaseLost(f"lease {self.name} (token {self.token}) is held by process {self._pid}, and not by its child {os.getpid()}")
        with self._lock:
            if not self._ended and self._expired():
                self._ended = "it could not be renewed in time"
            if self._ended:
                raise LeaseLost(f"lease {self.name} (token {self.token}) is not held: {self._ended}")

    def put(self, key: str, value: bytes) -> None:
        """Writes a key, if the lease is still held."""
        self._write("PUT", key, value)

    def delete(self, key: str) -> None:
        """Deletes a key, if the lease is still held."""
        self._write("DELETE", key, b"")

    def _write(self, method: str, key: str, value: bytes) -> None:
        headers = {"Fencing-Token": str(self.token), "Fencing-Guard": "held"}
        try:
            self._client._call(method, _path("kv", key), lambda: value, headers, before=self.check)
        except Refused as e:
            if e.code != "stale_token" or e.reason == "below_watermark":
                raise
            self._end(str(e))
            raise LeaseLost(f"{method} {key}: {e}") from e

    def _acquire(self) -> _Answer:
        """Stands in the queue. Whoever gives up, by Ctrl-C too, leaves it."""
        end = time.monotonic() + self._wait

        def body() -> bytes:
            left = min(max(0.0, end - time.monotonic()), LONGEST_WAIT_SECONDS)
            return _encode({"holder": self._holder, "ttl_ms": _ms(self._ttl), "wait_ms": _ms(left)})

        while True:
            key = uuid.uuid4().hex
            try:
                return self._client._call("POST", _path("leases", self.name, "acquire"), body, key=key, queue_until=end)
            except Refused as e:
                if e.code not in ("cancelled", "lease_held", "lease_lost") or time.monotonic() >= end:
                    raise
                # We were out of touch for so long that our place, or even our lease, is gone: to the end of the queue.
            except Unavailable:
                raise
            except BaseException:
                try:
                    self._post("cancel", {}, key=key, patience=ATTEMPT_SECONDS)
                except Error as e:
                    _log.warning("an acquire of lease %s was not cancelled: %s", self.name, e)
                raise

    def _renew(self) -> None:
        pause = self._ttl / 3
        while not self._stop.wait(pause):
            pause = self._ttl / 12  # if this one fails
            try:
                # With a sixth of the TTL for each attempt, two nodes can hang.
                answer = self._post("renew", {"token": self.token}, attempt=min(ATTEMPT_SECONDS, self._ttl / 6), patience=self._ttl, before=self.check)
            except LeaseLost:
                return
            except Refused as e:
                if e.code == "lease_lost":
                    self._end(str(e))
                    return
                _log.warning("lease %s was not renewed: %s", self.name, e)
            except Error as e:
                _log.warning("lease %s was not renewed: %s", self.name, e)
            else:
                pause, until = self._ttl / 3, self._until(answer)
                with self._lock:
                    if not self._expired():  # a lost lease never comes back
                        self._deadline = max(self._deadline, until)

    def _release(self) -> bool:
        """Gives the lease back. False: it had ended before its time."""
        try:
            answer = self._post("release", {"token": self.token}, patience=ATTEMPT_SECONDS * 2)
        except Error as e:
            _log.warning("lease %s was not released, so it ends by its TTL: %s", self.name, e)
            return True
        return bool(_document(answer.body)["released"]) or self._expired()

    def _expired(self) -> bool:
        return any(now >= end for now, end in zip(_clocks(), self._deadline))

    def _until(self, answer: _Answer) -> Tuple[float, ...]:
        """When to give the lease up. It counts from before the request was sent."""
        granted = _document(answer.body)
        lasts = (granted["expires_in_ms"] + granted.get("waited_ms", 0)) / 1000 - MARGIN * self._ttl
        return tuple(sent + lasts for sent in answer.sent)

    def _end(self, why: str) -> None:
        with self._lock:
            self._ended = self._ended or why

    def _post(self, verb: str, body: Mapping[str, Any], **options: Any) -> _Answer:
        return self._client._call("POST", _path("leases", self.name, verb), lambda: _encode(body), **options)


def _path(kind: str, name: str, verb: str = "") -> str:
    return f"/v1/{kind}/{urllib.parse.quote(name)}" + (verb and "/" + verb)


def _encode(body: Mapping[str, Any]) -> bytes:
    return json.dumps(body).encode()


def _ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def _document(text: bytes) -> Mapping[str, Any]:
    """What an answer says; {} if something that is not fencepost has answered."""
    try:
        document = json.loads(text)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


def _refusal(status: int, text: bytes) -> Refused:
    problem = _document(text) or {"title": text[:200].decode(errors="replace")}
    return (Held if problem.get("code") == "lease_held" else Refused)(status, problem)

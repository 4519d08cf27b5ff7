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

The nodes are those in the environment variable FENCEPOST_ENDPOINTS, or a Client's. This module needs
only the standard library, and Python 3.9 or newer. It is one file so that it can be copied.
"""

from __future__ import annotations

import contextlib
import functools
import http.client
import io
import ipaddress
import json
import logging
import math
import numbers
import os
import random
import re
import socket
import ssl
import threading
import time
import unicodedata
import urllib.parse
import uuid
import weakref
from types import TracebackType
from typing import Any, Callable, Dict, List, Mapping, NamedTuple, Optional, Sequence, Set, Tuple, Type, Union, cast

__all__ = ["Client", "Error", "Held", "Lease", "LeaseLost", "OutcomeUnknown", "Refused", "Unavailable"]

_log = logging.getLogger("fencepost")

LOCAL_CLUSTER = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003"  # of 'make cluster'
CONNECT_SECONDS = 1.0  # for a connection: then the next address is asked
ATTEMPT_SECONDS = 2.0  # for one whole answer, likewise
SLOWEST_BYTES_PER_SECOND = 16 << 10  # a value that arrives faster than this may take longer, up to QUEUE_SECONDS
PATIENCE_SECONDS = 30.0  # for all attempts of a call together, beside the time in a queue
LONGEST_WAIT_SECONDS = 300.0  # that the cluster accepts in one request
QUEUE_SECONDS = 20.0  # that one attempt stands in a queue, since proxies end silent requests; the next one keeps the place
PROBE_SECONDS = 0.5  # between checks that the node works meanwhile: without a client, a place is kept for 2 s
AVOID_SECONDS = 8.0  # at most, that a silent address is passed over
LOOKUP_SECONDS = 10.0  # between DNS lookups of a name; a tenth of that while an address fails
MEMBERS_SECONDS = 5.0  # between requests for the members; a fifth of that after a change
MAX_ADDRESSES = 64  # of one name, and members of a cluster
MAX_ANSWER_BYTES = 16 << 20
MARGIN = 0.1  # of the TTL: how much earlier the lease is given up

# The codes of status 503. Any other 503 comes from a proxy, which may have passed the request on.
_NOT_APPLIED = ("no_leader", "shutting_down", "overloaded", "not_ready", "not_live")
_NETWORK_ERRORS = (OSError, http.client.HTTPException)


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


class _Secret(str):
    """Text that a traceback with local variables doesn't show."""

    def __repr__(self) -> str:
        return "<secret>"


class _Task:
    """Background work that runs once at a time. It has no lock, which a fork could copy locked."""

    def __init__(self) -> None:
        self._thread = threading.Thread()
        self.began = -math.inf

    def __reduce__(self) -> Tuple[Type[_Task], Tuple[()]]:
        return _Task, ()  # so that a Client can be passed to another process

    def start(self, work: Callable[[], None], every: float) -> None:
        """Starts the work, unless it runs, or last began less than so many seconds ago."""
        if self._thread.is_alive() or time.monotonic() < self.began + every:
            return
        self.began = time.monotonic()
        thread = threading.Thread(target=work, name="fencepost finds nodes", daemon=True)
        with contextlib.suppress(RuntimeError):  # out of threads, or the interpreter exits
            thread.start()
            self._thread = thread

    def wait(self, seconds: float) -> bool:
        """Waits for the work until so long after it began. False: it was never started."""
        if self._thread.is_alive():
            self._thread.join(max(0.0, self.began + seconds - time.monotonic()))
        return self._thread.ident is not None


class _Endpoint:
    """A URL, and the last addresses that DNS gave for its host."""

    def __init__(self, url: str) -> None:
        """Raises ValueError, whose text may contain a part of the URL."""
        parts = urllib.parse.urlsplit(url if "://" in url else "http://" + url)
        if parts.scheme not in ("http", "https") or not parts.hostname or re.search(r"[\x00-\x20\x7f]", url) or "@" in parts.path:
            raise ValueError("not a URL")
        self.scheme, self.host = parts.scheme, parts.hostname.encode("idna").decode()
        self.port = parts.port or (443 if parts.scheme == "https" else 80)
        self.prefix = urllib.parse.quote(parts.path.rstrip("/"), safe="/%:")
        self.url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{self.prefix}"
        self.addresses: Tuple[_Address, ...] = ()
        self.problem = "the name server has not answered"  # while there are no addresses
        self._lookup = _Task()
        try:
            self._numeric = bool(ipaddress.ip_address(self.host))
        except ValueError:
            self._numeric = False
        else:
            self._resolve()

    def refresh(self, soon: bool = False) -> None:
        if not self._numeric:
            self._lookup.start(self._resolve, LOOKUP_SECONDS / 10 if soon or not self.addresses else LOOKUP_SECONDS)

    def await_lookup(self) -> None:
        """Gives a working name server the time to answer."""
        if not self._lookup.wait(CONNECT_SECONDS / 4) and not self.addresses:
            self._resolve()

    def _resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)
        except OSError as e:
            self.problem = f"DNS lookup failed: {e}"
        else:
            self.addresses = tuple(dict.fromkeys(_Address(self, family, target) for family, _, _, _, target in found))[:MAX_ADDRESSES]


class _Address(NamedTuple):
    """One address of an endpoint: the unit of failover."""

    endpoint: _Endpoint
    family: int
    target: Tuple[Any, ...]  # for socket.connect
    cluster: str = ""  # of a discovered member: the cluster id that it has to answer with

    def __str__(self) -> str:
        return self.endpoint.url + ("" if self.target[0] == self.endpoint.host else f" ({self.target[0]})")


class _Stream(io.RawIOBase):
    """A socket as http.client uses it, with one deadline for all reads. With a timeout for each
    read, a node that trickles would never be left."""

    def __init__(self, sock: socket.socket, seconds: float) -> None:
        self._sock = sock
        self._seconds = seconds
        self._ahead = b""  # what arrives() has read
        self.allow(False)

    def allow(self, large: bool) -> None:
        """Starts the time for the answer. A large one earns more time with each byte."""
        now = time.monotonic()
        self._deadline, self._latest = now + self._seconds, now + max(self._seconds, QUEUE_SECONDS if large else 0.0)

    def arrives(self, seconds: float) -> bool:
        """Waits for the beginning of the answer, or for the end of the connection."""
        self._sock.settimeout(seconds)
        try:
            self._ahead = self._ahead or self._sock.recv(1)
        except socket.timeout:
            return False
        return True

    def readinto(self, buffer: Any) -> int:
        if self._ahead:
            buffer[:1], self._ahead = self._ahead, b""
            return 1
        left = min(self._deadline, self._latest) - time.monotonic()
        if left <= 0:
            raise socket.timeout("timed out")
        self._sock.settimeout(left)
        count = self._sock.recv_into(buffer)
        self._deadline += count / SLOWEST_BYTES_PER_SECOND
        return count

    def sendall(self, data: bytes) -> None:
        self._sock.settimeout(self._seconds)
        self._sock.sendall(data)

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        """The socket belongs to the _Connection."""


class _Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class _Connection:
    """HTTP to one address. The Host header and the certificate check use the endpoint's name."""

    def __init__(self, address: _Address, tls: Optional[ssl.SSLContext], seconds: float) -> None:
        self.address = address
        self._tls, self._seconds = tls, seconds
        self._sock: Optional[socket.socket] = None

    def open(self) -> None:
        """Connects. An address that the user did not give has to name our cluster, before it sees a credential."""
        self._connected()
        if self.address.cluster and self.get("/livez").headers.get("Fencepost-Cluster") != self.address.cluster:
            raise ConnectionError("it is not a member of this cluster")

    def _connected(self) -> socket.socket:
        if self._sock is None:
            self._sock = socket.socket(self.address.family, socket.SOCK_STREAM)
            self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._sock.settimeout(min(CONNECT_SECONDS, self._seconds))
            self._sock.connect(self.address.target)
            if self._tls is not None and self.address.endpoint.scheme == "https":
                self._sock = self._tls.wrap_socket(self._sock, server_hostname=self.address.endpoint.host)
        return self._sock

    def get(self, path: str, headers: Mapping[str, str] = {}) -> _Response:
        self.send("GET", path, b"", headers)
        return self.receive()

    def send(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> None:
        endpoint = self.address.endpoint
        self.stream = _Stream(self._connected(), self._seconds)
        self._http = http.client.HTTPConnection(endpoint.host, endpoint.port)
        self._http.default_port = 443 if endpoint.scheme == "https" else 80
        self._http.sock = cast(socket.socket, self.stream)
        try:
            self._http.request(method, endpoint.prefix + path, body or None, headers)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass  # the node may refuse without reading all
        except BaseException as e:
            raise e.with_traceback(None)  # the frames of http.client hold the auth token

    def receive(self, large: bool = False) -> _Response:
        self.stream.allow(large)
        response, body = self._http.getresponse(), bytearray()
        while part := response.read(1 << 16):
            body += part
            if len(body) > MAX_ANSWER_BYTES:
                raise http.client.HTTPException(f"the answer has more than {MAX_ANSWER_BYTES} bytes")
        if response.length:
            raise http.client.HTTPException("the answer broke off")
        if response.will_close:
            self.close()
        return _Response(response.status, response.headers, bytes(body))

    def close(self) -> None:
        if self._sock is not None:
            self._sock.close()
            self._sock = None


class _Failure(NamedTuple):
    times: int = 0  # in a row
    until: float = -math.inf  # when the address has its next turn

    def again(self, seconds: float, longest: float) -> _Failure:
        return _Failure(self.times + 1, time.monotonic() + min(seconds * (self.times + 1), longest))


class _Nodes:
    """Chooses whom to ask: the address that last answered, else the one that failed longest ago.
    Discovered members are asked once all configured addresses have failed.

    Threads share it without a lock. A race costs at most an attempt at a bad address."""

    def __init__(self, endpoints: Sequence[_Endpoint], tls: Optional[ssl.SSLContext], credentials: Mapping[str, str]) -> None:
        self.endpoints, self.tls, self.credentials = endpoints, tls, credentials
        self.members: Tuple[_Address, ...] = ()
        self._at: Optional[_Address] = None
        self._failures: Dict[_Address, _Failure] = {}  # since each last answered
        self._leader: Optional[str] = None  # as the last answer named it; None: no cluster has answered
        self._discovery, self._discovery_pause = _Task(), 0.0
        self._roster = _Roster()

    def configured(self) -> List[_Address]:
        return [address for endpoint in self.endpoints for address in endpoint.addresses]

    def all(self) -> List[_Address]:
        configured = self.configured()
        targets = {address.target for address in configured}
        return configured + [member for member in self.members if member.target not in targets]

    def pick(self) -> Optional[_Address]:
        """None: no name has an address yet."""
        at, among, failures = self._at, self.all(), self._failures
        if at in among:
            return at
        if any(not address.cluster and address not in failures for address in among):
            among = [address for address in among if not address.cluster]
        return min(among, key=lambda address: failures.get(address, _Failure()).until) if among else None

    def answered(self, address: _Address, response: _Response) -> None:
        """Keeps using an address."""
        if self._at != address:
            self._at, self._discovery_pause = address, MEMBERS_SECONDS / 5
        self._failures.pop(address, None)
        self.heard(response)

    def heard(self, response: _Response) -> None:
        """Notes who leads: a new leader may mean new members."""
        leader = response.headers.get("Fencepost-Leader", "")
        if "Fencepost-Cluster" in response.headers and leader != self._leader:
            self._leader, self._discovery_pause = leader, MEMBERS_SECONDS / 5
        self.refresh()

    def failed(self, address: _Address, silence: float = 0.0) -> None:
        """Leaves an address. One that has cost so many seconds of silence is passed over for a while."""
        known = self.all()
        failures = {a: failure for a, failure in self._failures.copy().items() if a in known}
        failures[address] = failures.get(address, _Failure()).again(min(silence, CONNECT_SECONDS), AVOID_SECONDS)
        self._failures = failures
        if self._at == address:
            self._at = None
        address.endpoint.refresh(soon=True)

    def await_lookups(self) -> None:
        """Waits a moment for current addresses. Not for renewals."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        for endpoint in self.endpoints:
            endpoint.await_lookup()

    def refresh(self) -> float:
        """Starts the DNS lookups and the discovery that are due, and says how soon to call it again."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        if self._leader is None:
            return LOOKUP_SECONDS
        alive = weakref.ref(self)

        def discover() -> None:
            time.sleep(0.1)  # a client that is gone by then needs no members
            if nodes := alive():
                nodes._discover()

        self._discovery.start(discover, self._discovery_pause)
        return MEMBERS_SECONDS / 5

    def _discover(self) -> None:
        for _ in self.all():
            address = self.pick()
            if address is None:
                return
            try:
                with contextlib.closing(_Connection(address, self.tls, ATTEMPT_SECONDS)) as connection:
                    connection.open()
                    response = connection.get("/v1/cluster?consistency=stale", {"Prefer": "return=minimal", **self.credentials})
            except _NETWORK_ERRORS as e:
                self.failed(address, CONNECT_SECONDS if isinstance(e, socket.timeout) else 0.0)
                continue
            self._discovery_pause = min(2 * self._discovery_pause, MEMBERS_SECONDS)
            cluster = _document(response.body)
            if response.status == 200 and cluster.get("cluster_id") and cluster.get("leader") and not cluster.get("removed"):
                self.answered(address, response)
                self._learn(address.endpoint.scheme, cluster)
                return
            if 200 < response.status < 500:
                return  # we may not ask
            self.failed(address)  # its list may be outdated

    def _learn(self, scheme: str, cluster: Mapping[str, Any]) -> None:
        configured = self.configured()
        members = self._roster.update(scheme, cluster, configured, self.tls)
        if set(members) != set(self.members):
            self._discovery_pause = MEMBERS_SECONDS / 5
        self.members = members
        for address in configured:
            if address.target in self._roster.former and address != self._at:
                self.failed(address, CONNECT_SECONDS)  # without spending a renewal's time on finding that out


class _Roster:
    """Finds out at which addresses the members can be used. An address that is right in a private
    network can be nobody's from here, or somebody else's. Only the discovery's thread uses it."""

    def __init__(self) -> None:
        self.former: Set[Tuple[Any, ...]] = set()  # the configured addresses that were members, and are no more
        self._seen: Set[Tuple[Any, ...]] = set()  # those that ever were
        self._endpoints: Dict[str, _Endpoint] = {}  # of the members, by URL
        self._checked: Dict[_Address, Optional[_Failure]] = {}  # None: it has named our cluster

    def update(self, scheme: str, cluster: Mapping[str, Any], configured: Sequence[_Address], tls: Optional[ssl.SSLContext]) -> Tuple[_Address, ...]:
        """The usable addresses of the members in this document of GET /v1/cluster."""
        endpoints = {}
        for node in (cluster.get("nodes") or [])[:MAX_ADDRESSES]:
            url = f"{scheme}://{node.get('http_addr', '')}"
            with contextlib.suppress(ValueError):
                endpoints[url] = self._endpoints.get(url) or _Endpoint(url)
                endpoints[url].refresh()
        for endpoint in endpoints.values():
            endpoint.await_lookup()
        listed = [address for endpoint in endpoints.values() for address in endpoint.addresses][:MAX_ADDRESSES]
        given = {address.target: address for address in configured}
        current = given.keys() & {address.target for address in listed}
        self._endpoints, self._seen = endpoints, self._seen & given.keys() | current
        self.former = self._seen - current
        members = [given.get(address.target, address)._replace(cluster=str(cluster["cluster_id"])) for address in listed]
        self._checked = {member: None if member.target in given else self._check(member, tls) for member in members}
        return tuple(member for member, failure in self._checked.items() if failure is None)

    def _check(self, member: _Address, tls: Optional[ssl.SSLContext]) -> Optional[_Failure]:
        failure = self._checked.get(member, _Failure())
        if failure is None or time.monotonic() < failure.until:
            return failure
        try:
            with contextlib.closing(_Connection(member, tls, ATTEMPT_SECONDS)) as connection:
                connection.open()
        except _NETWORK_ERRORS:
            return failure.again(CONNECT_SECONDS, 12 * MEMBERS_SECONDS)
        return None


class _Answer(NamedTuple):
    body: bytes
    sent: Tuple[float, float]  # when the attempt began that was answered


class _Call:
    """One request, and what its attempts have shown."""

    def __init__(self, method: str, path: str, body: Callable[[], bytes], headers: Mapping[str, str], expect: str, queue_until: float) -> None:
        self.method, self.path, self.body, self.headers = method, path, body, headers
        self.expect, self.queue_until = expect, queue_until
        self.attempts = 0
        self.unknown = False  # an attempt may have been applied
        self.reached = False  # a node has answered, and not just a proxy
        self.failures: Dict[str, Exception] = {}  # the last of each address, the newest last
        self.previous: Optional[_Connection] = None  # keeps the place in a queue until the next attempt stands there

    def failed(self, address: _Address, error: Exception) -> None:
        others = [item for item in self.failures.items() if item[0] != str(address)]
        self.failures = dict([*others[-MAX_ADDRESSES:], (str(address), error)])

    def close_previous(self) -> None:
        if self.previous:
            self.previous.close()
            self.previous = None


class Client:
    """Calls a cluster through any of its nodes. Threads can share it."""

    def __init__(
        self,
        endpoints: Union[str, Sequence[str], None] = None,
        *,
        auth_token: Optional[str] = None,
        tls: Optional[ssl.SSLContext] = None,
    ) -> None:
        """endpoints are URLs, in a list or separated by commas. What is not given comes from the
        variables that the fencepost program reads: FENCEPOST_ENDPOINTS, _AUTH_TOKEN, _TLS_CA,
        _TLS_CERT and _TLS_KEY."""
        if auth_token is None or isinstance(auth_token, str):
            auth_token = _Secret(os.environ.get("FENCEPOST_AUTH_TOKEN", "") if auth_token is None else auth_token)
        else:
            kind, auth_token = type(auth_token).__name__, None
            raise TypeError(f"auth_token must be str, not {kind}")
        self._auth_token = _Secret(auth_token.lstrip("\ufeff").strip())
        credentials = _credentials(self._auth_token)
        parsed = _endpoints(os.environ.get("FENCEPOST_ENDPOINTS", LOCAL_CLUSTER) if endpoints is None else endpoints)
        if tls is None and any(endpoint.scheme == "https" for endpoint in parsed):
            ca, cert, key = (os.environ.get("FENCEPOST_TLS_" + name, "").strip() or None for name in ("CA", "CERT", "KEY"))
            key = key and _Secret(key)  # in case it is the key, and not its path
            tls = ssl.create_default_context(cafile=ca)
            if cert:
                tls.load_cert_chain(cert, key)
        if tls is not None and not hasattr(tls, "wrap_socket"):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
        self._nodes = _Nodes(parsed, tls, credentials)

    def get(self, key: str) -> Optional[bytes]:
        """The newest value of a key, or None."""
        path = _path("kv", key)
        self._nodes.await_lookups()
        try:
            return self._call("GET", path).body
        except Refused as e:
            if e.code == "not_found" and "no such path" not in str(e):  # only the text tells a wrong sub-path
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
        expect: str = "",
        attempt: float = ATTEMPT_SECONDS,
        patience: float = PATIENCE_SECONDS,
        queue_until: float = 0.0,
        before: Callable[[], None] = lambda: None,
    ) -> _Answer:
        """Asks one address after the other until one decides. All attempts have the same
        Idempotency-Key, so the cluster makes the change only once. expect is a field that a node's
        answer has. An exception of before, which is called before each attempt, ends the call.
        Until queue_until, the cluster may let us wait."""
        headers = {"Idempotency-Key": key or uuid.uuid4().hex, **headers, **self._nodes.credentials}
        call = _Call(method, path, body, headers, expect, queue_until)
        give_up, warn = max(time.monotonic(), queue_until) + patience, time.monotonic() + PATIENCE_SECONDS
        try:
            while True:
                try:
                    before()
                except LeaseLost as lost:
                    if call.unknown:
                        raise OutcomeUnknown(f"{method} {path}: the lease was lost before an answer came: {self._causes(call)}") from lost
                    raise
                self._nodes.refresh()
                address = self._nodes.pick()
                if address and (answer := self._attempt(call, address, attempt)):
                    return answer
                if call.previous:  # it still waits
                    warn = time.monotonic() + QUEUE_SECONDS + PATIENCE_SECONDS
                    continue
                count = len(self._nodes.all())
                if time.monotonic() >= give_up and call.attempts >= min(count, 5):  # little patience still tries a whole cluster
                    raise self._undecided(call) from next(reversed(call.failures.values()), None)
                if warn < time.monotonic() < queue_until:
                    warn = time.monotonic() + PATIENCE_SECONDS
                    _log.warning("%s %s: still waiting, and no node answers: %s", method, path, self._causes(call))
                if not count or call.attempts % count == 0:
                    time.sleep(random.uniform(0.05, 0.25))
        finally:
            call.close_previous()

    def _attempt(self, call: _Call, address: _Address, seconds: float) -> Optional[_Answer]:
        """None: the call is not decided."""
        call.attempts += 1
        connection, began, sent = _Connection(address, self._nodes.tls, seconds), time.monotonic(), _clocks()
        connected = waits = False
        try:
            connection.open()
            connected = True
            connection.send(call.method, call.path, call.body(), call.headers)
            waits = time.monotonic() < call.queue_until and self._queued(call, connection, call.queue_until + seconds)
            if waits:
                call.unknown = call.reached = True
                return None
            response = connection.receive(large=call.method == "GET")
        except _NETWORK_ERRORS as e:
            call.unknown = call.unknown or connected
            call.failed(address, e)
            self._nodes.failed(address, time.monotonic() - began if isinstance(e, socket.timeout) else 0.0)
            return None
        finally:
            call.close_previous()
            if waits:
                call.previous = connection
            else:
                connection.close()
        document = {} if call.method == "GET" else _document(response.body)
        if response.status == 200 and (call.method == "GET" or (call.expect in document if call.expect else document)):
            self._nodes.answered(address, response)
            return _Answer(response.body, sent)
        self._judge(call, address, response)
        return None

    def _judge(self, call: _Call, address: _Address, response: _Response) -> None:
        """Raises if an answer that is no success ends the call."""
        refused, of_proxy = _refusal(address, response, self._auth_token)
        if response.status in (404, 409, 412, 422) and refused.code and not of_proxy:
            self._nodes.answered(address, response)
            raise refused  # whatever became of earlier attempts
        self._nodes.failed(address)  # also after a refusal: another node may know newer permissions
        call.failed(address, refused)
        call.reached = call.reached or not of_proxy
        if not 200 < response.status < 500:
            call.unknown = call.unknown or refused.code not in _NOT_APPLIED
            return
        if of_proxy and (call.reached or call.attempts < len(self._nodes.all())):
            return  # another address may lead to a node
        if call.unknown and time.monotonic() < call.queue_until and (of_proxy or response.status == 429):
            return  # a waiter sits that out
        call.unknown = call.unknown or refused.code == "key_expired"
        if call.unknown and call.method != "GET":
            raise self._undecided(call) from refused
        raise refused

    def _queued(self, call: _Call, connection: _Connection, until: float) -> bool:
        """Waits for the answer to a request in a queue. True: there is none yet, and it is time for
        the next attempt. Checks beside it that the node works, and raises an error if it does not."""
        began = time.monotonic()
        with contextlib.closing(_Connection(connection.address, self._nodes.tls, CONNECT_SECONDS)) as probe:
            while not connection.stream.arrives(PROBE_SECONDS):
                if time.monotonic() >= min(until, began + QUEUE_SECONDS):
                    return True
                if time.monotonic() >= began + ATTEMPT_SECONDS:
                    call.close_previous()
                self._nodes.heard(probe.get("/livez"))
        return False

    def _undecided(self, call: _Call) -> Error:
        if call.unknown and call.method != "GET":
            return OutcomeUnknown(f"{call.method} {call.path}: it may have happened, but no node has said so: {self._causes(call)}")
        return Unavailable(f"{call.method} {call.path}: no node has answered: {self._causes(call)}")

    def _causes(self, call: _Call) -> str:
        causes = [f"{endpoint.url}: {endpoint.problem}" for endpoint in self._nodes.endpoints if not endpoint.addresses]
        return "; ".join(causes + [f"{address}: {error}" for address, error in call.failures.items()])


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
        _check_name(name)
        for what, seconds in ("ttl", ttl), ("wait", wait):
            if not isinstance(seconds, numbers.Real):
                raise TypeError(f"{what} must be a number of seconds, not {type(seconds).__name__}")
        if not math.isfinite(ttl) or math.isnan(wait):
            raise ValueError(f"ttl must be finite and wait a number, not {ttl} and {wait}")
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
        end = time.monotonic() + self._wait
        while True:
            answer = self._acquire(end)
            self._pid, self.token = os.getpid(), _document(answer.body)["token"]
            self._deadline, self._ended = self._until(answer), ""
            try:
                self.check()
                break
            except LeaseLost:  # the answer was too late, or read too late
                self._release()
                if time.monotonic() >= end:
                    raise
                _log.warning("lease %s had run out when it arrived; waiting again", self.name)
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

    def put(self, key: str, value: Union[bytes, bytearray, memoryview, str]) -> None:
        """Writes a key, if the lease is still held. Text is stored as UTF-8."""
        if not isinstance(value, (bytes, bytearray, memoryview, str)):
            raise TypeError(f"the value must be bytes or str, not {type(value).__name__}" + (": delete() removes a key" if value is None else ""))
        self._write("PUT", key, value.encode() if isinstance(value, str) else bytes(value))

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

    def _acquire(self, end: float) -> _Answer:
        """Stands in the queue until the end. Whoever gives up, by Ctrl-C too, leaves it."""
        path = _path("leases", self.name, "acquire")
        self._client._nodes.await_lookups()

        def body() -> bytes:
            left = min(max(0.0, end - time.monotonic()), LONGEST_WAIT_SECONDS)
            return _encode({"holder": self._holder, "ttl_ms": _ms(self._ttl), "wait_ms": _ms(left)})

        while True:
            key = uuid.uuid4().hex
            try:
                return self._client._call("POST", path, body, key=key, expect="token", queue_until=end)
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
        pause = self._renewal_due()
        while not self._pause(pause):
            pause = self._ttl / 12  # if this one fails
            try:
                # With a sixth of the TTL for each attempt, two nodes can hang.
                attempt = min(ATTEMPT_SECONDS, self._ttl / 6)
                answer = self._post("renew", {"token": self.token}, expect="expires_in_ms", attempt=attempt, patience=self._ttl, before=self.check)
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
                until = self._until(answer)
                with self._lock:
                    if not self._expired():  # a lost lease never comes back
                        self._deadline = max(self._deadline, until)
                pause = self._renewal_due()

    def _renewal_due(self) -> float:
        """In how many seconds a third of the TTL is used. A repeated acquire can get a lease that has used more."""
        left = min(end - now for now, end in zip(_clocks(), self._deadline)) + MARGIN * self._ttl
        return min(max(0.0, left - self._ttl * 2 / 3), self._ttl / 3)

    def _pause(self, seconds: float) -> bool:
        """Waits, and keeps up with DNS and the members meanwhile. True: the block has ended."""
        end = time.monotonic() + seconds
        while (step := self._client._nodes.refresh()) < seconds:
            if self._stop.wait(step):
                return True
            seconds = max(0.0, end - time.monotonic())
        return self._stop.wait(seconds)

    def _release(self) -> bool:
        """Gives the lease back. False: it had ended before its time."""
        try:
            answer = self._post("release", {"token": self.token}, expect="released", patience=ATTEMPT_SECONDS * 2)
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


def _endpoints(given: Union[str, Sequence[str]]) -> List[_Endpoint]:
    items = [given] if isinstance(given, str) else list(given)
    if not all(isinstance(item, str) for item in items):
        raise TypeError("endpoints must be a str, or a list of them")
    urls = [url.strip() for item in items for url in item.split(",") if url.strip()]
    endpoints = []
    for number, url in enumerate(urls, 1):
        with contextlib.suppress(ValueError):
            endpoints.append(_Endpoint(url))
        if len(endpoints) < number:
            shown = number if re.search("[@?]", "".join(urls)) else repr(url)  # it may contain a password
            raise ValueError(f"endpoint {shown} is not a URL like http://host:port")
    if not endpoints:
        raise ValueError("no endpoints: give URLs like http://host:port, or set FENCEPOST_ENDPOINTS")
    return endpoints


def _credentials(token: _Secret) -> Mapping[str, str]:
    """The headers for an auth token."""
    if not token.isprintable():
        raise ValueError("the auth token contains a line break or another unprintable character")
    return {"Authorization": _Secret("Bearer " + token.encode().decode("latin-1"))} if token else {}  # http.client encodes Latin-1


def _check_name(name: str) -> None:
    if not isinstance(name, (str, bytes)):
        raise TypeError(f"the name of a lease or key must be str, not {type(name).__name__}")
    if isinstance(name, str) and not unicodedata.is_normalized("NFC", name):
        _warn_not_nfc(name)


@functools.lru_cache(maxsize=256)  # so it warns once
def _warn_not_nfc(name: str) -> None:
    _log.warning("the name %a is not in Unicode NFC: it differs from %a, which looks the same", name, unicodedata.normalize("NFC", name))


def _path(kind: str, name: str, verb: str = "") -> str:
    _check_name(name)
    quoted = urllib.parse.quote(name)
    if {"", ".", ".."} & set(quoted.split("/")):  # as a node would, but a proxy might turn it into another name first
        detail = f'the name {name!r} must not be empty, begin or end with "/", or have an empty, "." or ".." segment'
        raise Refused(400, {"code": "invalid_request", "detail": detail})
    return f"/v1/{kind}/{quoted}" + (verb and "/" + verb)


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


def _refusal(address: _Address, response: _Response, token: _Secret) -> Tuple[Refused, bool]:
    """The error in an answer, and whether it comes from a proxy or another server that is not fencepost."""
    problem = _document(response.body)
    code = problem.get("code")
    ours = isinstance(code, str) and code and (response.status != 503 or code in _NOT_APPLIED)
    if ours or problem and "Fencepost-Node" in response.headers:
        return (Held if code == "lease_held" else Refused)(response.status, problem), False
    said = str(Refused(response.status, problem)) if code else response.body.decode(errors="replace")
    if token:  # an error page may quote the request
        said = said.replace(token, "<secret>")
    said = " ".join("".join(c if c.isprintable() else " " for c in said[:1000]).split())[:200]
    who = "a node" if "Fencepost-Node" in response.headers else f"a proxy or other server at {address}, not by fencepost"
    return Refused(response.status, {"title": f"answered by {who}: {said or 'no details'}"}), "Fencepost-Node" not in response.headers

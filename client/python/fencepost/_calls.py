"""One request: its attempts at one node after the other, and its outcome."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import socket
import time
import uuid
from collections.abc import Callable, Mapping
from typing import NamedTuple

from . import _limits as limits
from ._connection import Connection
from ._credentials import authorization
from ._endpoints import Address
from ._errors import Compacted, Error, Held, LeaseLost, OutcomeUnknown, Refused, Unavailable, log
from ._hedge import Attempt, Hedge
from ._http import Response, Secret
from ._nodes import Nodes

# The codes of status 503. Any other 503 comes from a proxy, which may have passed the request on.
_NOT_APPLIED = ("no_leader", "shutting_down", "overloaded", "not_ready", "not_live")


def clocks() -> tuple[float, float]:
    """The monotonic clock may stand still while the machine sleeps, and the wall clock can be set
    back. What has ended by either of them has ended."""
    return time.monotonic(), time.time()


async def back_off(nodes: Nodes) -> None:
    await nodes.driver.sleep(random.uniform(0.05, 0.25))


@dataclasses.dataclass
class Request:
    method: str
    path: str
    body: Callable[[], bytes] = bytes
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict)
    key: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)  # of all attempts, so the change is made once
    expect: str = ""  # a field that a node's answer has
    stream: bool = False  # the answer is a stream of events, and its connection stays open
    attempt: float | None = None  # seconds for each attempt
    patience: float | None = None  # seconds for all
    queue_until: float = 0.0  # until then, the cluster may let us wait
    before: Callable[[], object] = lambda: None  # called before each attempt; its exception ends the call
    hedge: Hedge | None = None  # the caller's, in which attempts stay open beyond the call
    stretch: int = 1  # multiplies the timeouts of an acquire or a stream, and doubles after each timeout


class Answer(NamedTuple):
    response: Response
    sent: tuple[float, float]  # when the attempt began that was answered
    connection: Connection


class Call:
    """A request, and what its attempts have shown."""

    def __init__(self, nodes: Nodes, request: Request) -> None:
        self.unknown = False  # an attempt may have been applied
        self._nodes, self._request = nodes, request
        self._name = f"{request.method} {request.path}"
        self._seconds = request.attempt or limits.ATTEMPT_SECONDS
        # An acquire is not hedged: a node may cancel a delivered grant when a repeat of its request is abandoned.
        self._hedged = not request.stream and not request.queue_until
        self._hedge = request.hedge or Hedge(limits.MAX_STRETCH)
        self._attempts = 0
        self._token = Secret("")  # of the last attempt
        self._give_up = 0.0
        self._reached = False  # a node has answered, and not just a proxy
        self._failures: dict[str, Exception] = {}  # the last of each address, the newest last
        self._previous: Connection | None = None  # keeps the place in a queue until the next attempt stands there

    async def run(self) -> Answer:
        """Asks one address after the other until one decides."""
        nodes, request = self._nodes, self._request
        self._give_up = max(time.monotonic(), request.queue_until) + (nodes.patience if request.patience is None else request.patience)
        warn = time.monotonic() + limits.PATIENCE_SECONDS
        try:
            while True:
                self._may_go_on()
                nodes.refresh()
                address = nodes.pick()
                if address and (answer := await self._attempt(address)):
                    return answer
                if self._previous:  # it still waits
                    warn = time.monotonic() + limits.QUEUE_SECONDS + limits.PATIENCE_SECONDS
                    continue
                count = len(nodes.all())
                if time.monotonic() >= self._give_up and self._attempts >= min(count, 5):  # little patience still tries a whole cluster
                    raise self._undecided() from next(reversed(self._failures.values()), None)
                if warn < time.monotonic() < request.queue_until:
                    warn = time.monotonic() + limits.PATIENCE_SECONDS
                    log.warning("%s: still waiting, and no node answers: %s", self._name, self._causes())
                if not count or self._attempts % count == 0:
                    await back_off(nodes)
        finally:
            self._close_previous()
            if not request.hedge:
                self._hedge.close()

    def _may_go_on(self) -> None:
        try:
            self._request.before()
        except LeaseLost as lost:
            if self.unknown:
                raise OutcomeUnknown(f"{self._name}: the lease was lost before an answer came: {self._causes()}") from lost
            raise

    async def _attempt(self, address: Address) -> Answer | None:
        """None: the call is not decided."""
        self._attempts += 1
        credentials = self._nodes.credentials
        await credentials.refresh()
        self._token = credentials.token
        request, began = self._request, time.monotonic()
        connection = self._nodes.connection(address, self._seconds * request.stretch)
        stays_open = connected = False
        try:
            await connection.open()
            connected = True
            self._may_go_on()  # connecting takes time
            sent, was_unknown, self.unknown = clocks(), self.unknown, True  # until an answer says otherwise
            headers = {"Idempotency-Key": request.key, **request.headers, **authorization(self._token)}
            await connection.send(request.method, request.path, headers, request.body())
            if time.monotonic() < request.queue_until and await self._queued(connection):
                self._close_previous()
                self._previous, self._reached, stays_open = connection, True, True
                return None
            if self._hedged:
                stays_open = True  # the hedge closes it
                connection, sent, self._token = await self._hedge.first_answer(Attempt(connection, sent, self._token), self._seconds, request.method == "GET")
                address, response = connection.address, connection.response
            else:
                response = await connection.receive(stream=request.stream)
                stays_open = request.stream and self._succeeded(response)
        except OSError as e:
            if connected and isinstance(e, socket.timeout) and not self._hedged:
                request.stretch = min(2 * request.stretch, limits.MAX_STRETCH)
            self._failed(address, e, time.monotonic() - began if isinstance(e, socket.timeout) else 0.0)
            await credentials.refresh(limits.REREAD_SECONDS / 10)  # perhaps the handshake has failed
            return None
        finally:
            if not stays_open:
                self._close_previous()
                connection.close()
        await credentials.note(self._token, response.status)  # it suspends only after a 401
        if self._succeeded(response):
            self._nodes.answered(address, response)
            return Answer(response, sent, connection)
        self.unknown = was_unknown
        self._judge(address, response)
        return None

    async def _queued(self, connection: Connection) -> bool:
        """Waits for the answer to a request in a queue. True: there is none yet, and it is time for
        the next attempt. Checks beside it that the node works, and raises an error if it does not."""
        began = time.monotonic()
        with contextlib.closing(self._nodes.connection(connection.address, limits.CONNECT_SECONDS * self._request.stretch)) as probe:
            while not await connection.arrives(limits.PROBE_SECONDS):
                if time.monotonic() >= min(self._request.queue_until + connection.seconds, began + limits.QUEUE_SECONDS):
                    return True
                if time.monotonic() >= began + limits.ATTEMPT_SECONDS:
                    self._close_previous()
                await self._nodes.credentials.refresh()
                if self._nodes.credentials.token != self._token:  # a node ends the wait when it drops the old token
                    return True
                try:
                    await self._probe(probe)
                except socket.timeout:
                    if not await connection.arrives(limits.PROBE_SECONDS / 50):  # the answer may have come meanwhile
                        raise
        return False

    async def _probe(self, probe: Connection) -> None:
        """Checks that the node works. The next check may take twice as long as this one did."""
        began = time.monotonic()
        self._nodes.heard(await probe.get("/livez"))
        took = time.monotonic() - began
        probe.seconds = min(max(limits.CONNECT_SECONDS, 2 * took), limits.CONNECT_SECONDS * limits.MAX_STRETCH)

    def _succeeded(self, response: Response) -> bool:
        """False also for a 200 of a server that is not fencepost."""
        if response.status != 200:
            return False
        if self._request.stream:
            return response.headers.get("content-type", "").startswith("text/event-stream")
        return not self._request.expect or self._request.expect in response.document

    def _judge(self, address: Address, response: Response) -> None:
        """Raises if an answer that is no success ends the call."""
        refused, of_proxy = self._refusal(address, response)
        if response.status in (404, 409, 412, 422) and refused.code and not of_proxy:
            self._nodes.answered(address, response)
            raise refused  # whatever became of earlier attempts
        self._failed(address, refused)  # also after a refusal: another node may know newer permissions
        self._reached = self._reached or not of_proxy
        if not 300 <= response.status < 500:
            self.unknown = self.unknown or refused.code not in _NOT_APPLIED
            return
        if refused.reason == "cancelled":  # a revoked waiter was taken out of its queue, which settles all earlier attempts
            self.unknown = False
        if response.status == 401 and time.monotonic() < self._give_up and self._nodes.credentials.rotating(self._nodes.patience):
            return  # the token file may be replaced yet
        if of_proxy and (self._reached or self._attempts < len(self._nodes.all())):
            return  # another address may lead to a node
        if self.unknown and time.monotonic() < self._request.queue_until and (of_proxy or response.status == 429):
            return  # a waiter sits that out
        self.unknown = self.unknown or refused.code == "key_expired"
        if self.unknown and self._request.method != "GET":
            raise self._undecided() from refused
        raise refused

    def _refusal(self, address: Address, response: Response) -> tuple[Refused, bool]:
        """The error in an answer, and whether it comes from a proxy or another server that is not fencepost."""
        problem, of_node = response.document, "fencepost-node" in response.headers
        code = problem.get("code")
        is_problem = response.headers.get("content-type", "").startswith("application/problem+json")
        ours = is_problem and isinstance(code, str) and code and (response.status != 503 or code in _NOT_APPLIED)
        if ours or problem and of_node:
            return {"lease_held": Held, "compacted": Compacted}.get(str(code), Refused)(response.status, problem), False
        said = str(Refused(response.status, problem)) if code else response.body.decode(errors="replace")
        if self._token:  # an error page may quote the request
            said = said.replace(self._token, "<secret>")
        said = " ".join("".join(c if c.isprintable() else " " for c in said[:1000]).split())[:200]
        who = "a node" if of_node else f"a proxy or other server at {address}, not by fencepost"
        return Refused(response.status, {"title": f"answered by {who}: {said or 'no details'}"}), not of_node

    def _failed(self, address: Address, error: Exception, silence: float = 0.0) -> None:
        others = [item for item in self._failures.items() if item[0] != str(address)]
        self._failures = dict([*others[-limits.MAX_ADDRESSES :], (str(address), error)])
        self._nodes.failed(address, silence)

    def _close_previous(self) -> None:
        if self._previous:
            self._previous.close()
            self._previous = None

    def _undecided(self) -> Error:
        if self.unknown and self._request.method != "GET":
            return OutcomeUnknown(f"{self._name}: it may have happened, but no node has said so: {self._causes()}")
        return Unavailable(f"{self._name}: no node has answered: {self._causes()}")

    def _causes(self) -> str:
        causes = [f"{endpoint.url}: {endpoint.problem}" for endpoint in self._nodes.endpoints if not endpoint.addresses]
        return "; ".join(causes + [f"{address}: {error}" for address, error in self._failures.items()])

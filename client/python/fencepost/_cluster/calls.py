"""One request: its attempts at one node after the other, and its outcome."""

from __future__ import annotations

import dataclasses
import math
import os
import random
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Union

from .. import _limits as limits
from .._credentials.credentials import authorization
from .._errors import Compacted, Error, Held, KeptConnectionClosed, LeaseLost, NetworkError, NoDescriptor, OutcomeUnknown, Refused, TimedOut, Unavailable
from .._http.connection import Connection
from .._http.endpoints import Address
from .._http.messages import Response, Secret
from .._runtime import clock
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority
from .hedge import Attempt, Hedge
from .nodes import Nodes

# The codes of status 503. Any other 503 comes from a proxy, which may have passed the request on.
_NOT_APPLIED = ("no_leader", "shutting_down", "overloaded", "not_ready", "not_live")
# What a node with TLS answers to plain HTTP. It comes from Go's server, so it has none of our headers.
_NEEDS_TLS = b"Client sent an HTTP request to an HTTPS server"

# What tells a node's answer from other JSON: a field with an uncommon name, or a test.
Expect = Union[str, "Callable[[Mapping[str, Any]], bool]"]


async def back_off(nodes: Nodes, again: bool = False) -> None:
    await nodes.driver.sleep(random.uniform(0.25, 0.5) if again else random.uniform(0.05, 0.25))


@dataclasses.dataclass
class Request:
    method: str
    path: str
    body: Callable[[], bytes] = bytes
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict)
    key: str = dataclasses.field(default_factory=lambda: os.urandom(16).hex())  # of all attempts, so the change is made once
    expect: Expect = ""
    stream: bool = False  # the answer is a stream of events, and its connection stays open
    patience: float | None = None  # seconds for all
    max_attempt_seconds: float = math.inf
    queue_until: float = 0.0  # until then, the cluster may let us wait
    before: Callable[[], object] = lambda: None  # called before each attempt; its exception ends the call
    priority: Priority = Priority.NORMAL  # for a file descriptor
    stretch: int = 1  # multiplies the timeouts of an acquire or a stream, and doubles after each timeout
    awaits_route: bool = False  # it sits out the 404 of a proxy that has worked


class Answer(NamedTuple):
    response: Response
    sent: clock.Instant  # when the attempt began that was answered
    connection: Connection


class Call:
    """A request, and what its attempts have shown."""

    def __init__(self, nodes: Nodes, request: Request) -> None:
        self.unknown = False  # an attempt may have been applied
        self._nodes, self._request = nodes, request
        self._name = f"{request.method} {request.path}"
        self._seconds = min(limits.ATTEMPT_SECONDS, request.max_attempt_seconds)
        # An acquire is not hedged: a node may cancel a delivered grant when a repeat of its request is abandoned.
        self._hedged = not request.stream and not request.queue_until
        self._hedge = Hedge(limits.MAX_STRETCH)
        self._attempts = 0
        self._reconnected = False  # an attempt has failed on a kept connection, and did not count
        self._token = Secret("")  # of the last attempt
        self._give_up = 0.0
        self._reached = False  # a node has answered, and not just a proxy
        self._failures: dict[str, Exception] = {}  # the last of each address, the newest last
        self._previous: Connection | None = None  # keeps the place in a queue until the next attempt stands there

    async def run(self) -> Answer:
        """Asks one address after the other until one decides."""
        nodes, request = self._nodes, self._request
        self._give_up = max(monotonic(), request.queue_until) + (nodes.patience if request.patience is None else request.patience)
        failing_since = monotonic()
        try:
            while True:
                self._may_go_on()
                nodes.refresh()
                address = nodes.pick()
                if address and (answer := await self._attempt(address)):
                    return answer
                if self._previous:  # it still waits
                    self._failures = {}
                    failing_since = monotonic()
                    continue
                count = len(nodes.all())
                tried_all = self._attempts >= min(count, 5)  # little patience still tries a whole cluster
                if monotonic() >= self._give_up and tried_all:
                    raise self._undecided() from self._last_cause()
                if not count or self._attempts % count == 0:
                    if failing_since + limits.ATTEMPT_SECONDS < monotonic() < request.queue_until:
                        nodes.waiters.get().warn(f"{self._name}: still waiting, and no node answers", self._causes())
                    await back_off(nodes, again=self._attempts > 2 * count)
        finally:
            self._close_previous()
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
        await self._nodes.driver.pace(self._request.priority is Priority.HOLDER)
        credentials = self._nodes.credentials
        await credentials.refresh()
        self._token = credentials.token
        request = self._request
        connection = self._nodes.connection(address, self._seconds * request.stretch, request.priority)
        stays_open = connected = False
        try:
            await connection.open()
            connected = True
            self._may_go_on()  # connecting takes time
            sent, was_unknown, self.unknown = clock.clocks(), self.unknown, True  # until an answer says otherwise
            headers = {"Idempotency-Key": request.key, **request.headers, **authorization(self._token)}
            await connection.send(request.method, request.path, headers, request.body())
            if monotonic() < request.queue_until and await self._queued(connection):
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
        except NoDescriptor as e:
            await self._lacks_descriptor(address, e)
            return None
        except NetworkError as e:
            if connected and isinstance(e, TimedOut) and not self._hedged:
                request.stretch = min(2 * request.stretch, limits.MAX_STRETCH)
            if isinstance(e, KeptConnectionClosed) and not self._reconnected:
                self._reconnected = True
                self._attempts -= 1
            self._note(address, e)
            self._nodes.broke(address, e)
            await credentials.refresh(limits.REREAD_SECONDS / 10)  # perhaps the handshake has failed
            return None
        finally:
            if not stays_open:
                self._close_previous()
                connection.close()
        await credentials.note(self._token, response.status)  # it suspends only after a 401
        if self._succeeded(response):
            self._nodes.answered_by = response.headers.get("fencepost-cluster", "")
            self._nodes.answered(address, response)
            return Answer(response, sent, connection)
        self.unknown = was_unknown
        self._judge(address, response)
        return None

    async def _lacks_descriptor(self, address: Address, error: NoDescriptor) -> None:
        """Raises the error for a waiter that has no place in a queue to keep."""
        if self._request.priority is Priority.WAITER and not self.unknown:
            raise error
        self._note(address, error)
        if not self._previous:  # else closing that one frees a descriptor
            await back_off(self._nodes)

    async def _queued(self, connection: Connection) -> bool:
        """Waits for the answer to a request in a queue. True: there is none yet, and it is time for
        the next attempt. Checks beside it that the node works, and raises an error if it does not."""
        began = monotonic()
        probe = self._nodes.waiters.get().probe(connection.address)
        while not await connection.arrives(limits.PROBE_SECONDS):
            self._nodes.pacing.get().keep_warm()
            if failure := probe.failure_since(began):
                raise failure
            if monotonic() >= min(self._request.queue_until + connection.seconds, began + limits.QUEUE_SECONDS):
                return True
            if monotonic() >= began + limits.ATTEMPT_SECONDS:
                self._close_previous()
            await self._nodes.credentials.refresh()
            if self._nodes.credentials.token != self._token:  # a node ends the wait when it drops the old token
                return True
            if probe.is_due():
                seconds = max(probe.seconds, limits.CONNECT_SECONDS * self._request.stretch)
                if response := await probe.run(self._nodes.connection(connection.address, seconds)):
                    self._nodes.heard(response)
        return False

    def _succeeded(self, response: Response) -> bool:
        """False also for a 200 of a server that is not fencepost."""
        if response.status != 200:
            return False
        if self._request.stream:
            return response.headers.get("content-type", "").startswith("text/event-stream")
        expect = self._request.expect
        if callable(expect):
            return expect(response.document)
        return not expect or expect in response.document

    def _judge(self, address: Address, response: Response) -> None:
        """Raises if an answer that is no success ends the call."""
        refused, of_proxy = refusal(address, response, self._token)
        if not of_proxy and response.status < 500:
            self._nodes.answered_by = response.headers.get("fencepost-cluster", "")
        if response.status in (404, 409, 412, 422) and refused.code and not of_proxy:
            self._nodes.answered(address, response)
            raise refused  # whatever became of earlier attempts
        self._note(address, refused)
        self._nodes.refused(address)  # also after a refusal: another node may know newer permissions
        self._reached = self._reached or not of_proxy
        if not 300 <= response.status < 500:
            self.unknown = self.unknown or refused.code not in _NOT_APPLIED
            return
        if refused.reason == "cancelled":  # a revoked waiter was taken out of its queue, which settles all earlier attempts
            self.unknown = False
        if response.status == 401 and monotonic() < self._give_up and self._nodes.credentials.rotating(self._nodes.patience):
            return  # the token file may be replaced yet
        if self._request.awaits_route and self._nodes.lost_route(response):
            self._nodes.waiters.get().warn(f"{self._name}: still trying", str(refused))
            return
        if of_proxy and (self._reached or self._attempts < len(self._nodes.all())):
            return  # another address may lead to a node
        if self.unknown and monotonic() < self._request.queue_until and (of_proxy or response.status == 429):
            return  # a waiter sits that out
        self.unknown = self.unknown or refused.code == "key_expired"
        if self.unknown and self._request.method != "GET":
            raise self._undecided() from refused
        raise refused

    def _note(self, address: Address, error: Exception) -> None:
        others = [item for item in self._failures.items() if item[0] != str(address)]
        self._failures = dict([*others[-limits.MAX_ADDRESSES :], (str(address), error)])

    def _last_cause(self) -> BaseException | None:
        last = next(reversed(self._failures.values()), None)
        return last and (last.__cause__ or last)

    def _close_previous(self) -> None:
        if self._previous:
            self._previous.close()
            self._previous = None

    def _undecided(self) -> Error:
        if self.unknown and self._request.method != "GET":
            return OutcomeUnknown(f"{self._name}: it may have happened, but no node has said so: {self._causes()}")
        return Unavailable(f"{self._name}: no node has answered: {self._causes()}")

    def _causes(self) -> str:
        causes = [f"{address}: {error}" for address, error in sorted(self._failures.items())]
        return "; ".join(self._nodes.unresolved() + causes)


def refusal(address: Address, response: Response, token: Secret) -> tuple[Refused, bool]:
    """The error in an answer, and whether it comes from a proxy or another server that is not fencepost."""
    problem, of_node = response.document, "fencepost-node" in response.headers
    code = problem.get("code")
    is_problem = response.headers.get("content-type", "").startswith("application/problem+json")
    ours = is_problem and isinstance(code, str) and code and (response.status != 503 or code in _NOT_APPLIED)
    if ours or problem and of_node:
        return {"lease_held": Held, "compacted": Compacted}.get(str(code), Refused)(response.status, problem), False
    if response.status == 400 and address.endpoint.scheme == "http" and _NEEDS_TLS in response.body:
        return Refused(response.status, {"title": f"the server at {address} accepts only TLS: write its endpoint with https://"}), not of_node
    said = str(Refused(response.status, problem)) if code else response.body.decode(errors="replace")
    if token:  # an error page may quote the request
        said = said.replace(token, "<secret>")
    said = " ".join("".join(c if c.isprintable() else " " for c in said[:1000]).split())[:200]
    who = "a node" if of_node else f"a proxy or other server at {address}, not by fencepost"
    return Refused(response.status, {"title": f"answered by {who}: {said or 'no details'}"}), not of_node

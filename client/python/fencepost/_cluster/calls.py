"""The retry loop. A Call sends one Request to one node after another, until an answer decides it or the patience ends.

A call ends with an Answer, or with one of three errors (C1): Refused, Unavailable (nothing was changed), or
OutcomeUnknown (an attempt may have been applied). Nodes (nodes.py) chooses the address of each attempt, and is told the
result through its methods answered, refused and broke.

An acquire that waits in a lease's queue is special. Its attempt stays open without an answer, and is replaced from time
to time by a new attempt with the same idempotency key, which keeps the place in the queue (C9).

The "driver" is the object through which the client sleeps and waits. A Secret is a str that tracebacks don't show."""

import dataclasses
import math
import os
import random
from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from .. import _limits as limits
from .._credentials.credentials import authorization
from .._errors import Compacted, Error, Held, KeptConnectionClosed, LeaseLost, NetworkError, NoDescriptor, OutcomeUnknown, Refused, TimedOut, Unavailable
from .._http.connection import Connection
from .._http.endpoints import Address
from .._http.messages import Response, Secret
from .._runtime import clock
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority
from .causes import Causes
from .hedge import Attempt, Hedge
from .nodes import Nodes

# The codes of a node's 503, which all mean that the request was not applied. Any other 503 comes from a proxy, which
# may have forwarded the request.
_NOT_APPLIED = ("no_leader", "shutting_down", "overloaded", "not_ready", "not_live")
# What a node with TLS answers to plain HTTP. It comes from Go's server, so it has none of our headers.
_NEEDS_TLS = b"Client sent an HTTP request to an HTTPS server"

# How to tell a node's answer from another server's JSON: the name of an uncommon field that the answer must have, or a
# function that checks the JSON body. "" accepts any body.
type Expect = str | Callable[[Mapping[str, Any]], bool]


async def back_off(nodes: Nodes, again: bool = False) -> None:
    """Sleeps for a random time before a retry. With again, which is for repeated failures, it sleeps longer."""
    await nodes.driver.sleep(random.uniform(0.25, 0.5) if again else random.uniform(0.05, 0.25))


@dataclasses.dataclass
class Request:
    """What to send, and how to retry it."""

    method: str
    path: str
    body: Callable[[], bytes] = bytes  # builds the body for each attempt; empty by default
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict)
    # The idempotency key. All attempts carry it, so the change is applied once.
    key: str = dataclasses.field(default_factory=lambda: os.urandom(16).hex())
    expect: Expect = ""
    stream: bool = False  # the answer is a watch's or a mirror's event stream, so its connection stays open
    patience: float | None = None  # how many seconds to retry; None means the client's patience
    max_attempt_seconds: float = math.inf  # lowers the timeout of an attempt below limits.ATTEMPT_SECONDS
    queue_until: float = 0.0  # for an acquire, the monotonic time at which its wait ends; 0 for other requests
    before: Callable[[], object] = lambda: None  # called before each attempt; if it raises, the call ends
    priority: Priority = Priority.NORMAL  # the request's priority when file descriptors are scarce
    stretch: int = 1  # multiplies the timeout of an acquire's or a watch's attempts; each timeout doubles it
    awaits_route: bool = False  # retry after a proxy's 404 if the client has reached the cluster before (C2)
    skip: Collection[Address] = ()  # the addresses that get no attempt


class Answer(NamedTuple):
    response: Response
    sent: clock.Instant  # when the attempt that got this answer was sent
    connection: Connection  # still open only for an event stream


class Call:
    """One request, and the state of its attempts."""

    def __init__(self, nodes: Nodes, request: Request, causes: Causes | None = None) -> None:
        """A caller that retries with one Call after another passes the same causes to each."""
        self.unknown = False  # True if an attempt may have been applied
        self._causes = causes or Causes(nodes)
        self.address: Address | None = None  # where the latest attempt went
        self._nodes, self._request = nodes, request
        self._name = f"{request.method} {request.path}"
        self._seconds = min(limits.ATTEMPT_SECONDS, request.max_attempt_seconds)  # the timeout of one attempt
        # Watches and acquires are not hedged. For an acquire, a node may cancel a grant that it has already delivered
        # when the client abandons another attempt of the same request.
        self._hedged = not request.stream and not request.queue_until
        self._hedge = Hedge(limits.MAX_STRETCH)  # the argument is the most attempts that stay open at once
        self._attempts = 0
        self._reconnected = False  # the one free retry after the failure of a pooled connection has been used
        self._token = Secret("")  # the auth token of the latest attempt
        self._give_up = 0.0  # when the patience ends
        self._reached = False  # a node has answered, and not just a proxy
        self._unanswered: dict[Address, float] = {}  # when the call was sent to each address that has timed out
        # A waiter's previous attempt. It stays open to keep the place in the queue until the next attempt has reached
        # the queue.
        self._previous: Connection | None = None

    async def run(self) -> Answer:
        """Makes attempts until one succeeds, and returns its answer. Raises after a final refusal, or when the patience
        ends."""
        nodes, request = self._nodes, self._request
        self._give_up = max(monotonic(), request.queue_until) + (nodes.patience if request.patience is None else request.patience)
        failing_since = math.inf  # when the current series of failed attempts had its first failure
        try:
            while True:
                self._may_go_on()
                nodes.refresh()  # starts DNS lookups and polls for members in the background, if they are due
                address = nodes.pick(request.skip)
                if address and (answer := await self._attempt(address)):
                    return answer
                if self._previous:  # the attempt has not failed: it is waiting in the queue, and is due to be replaced
                    self._causes.clear()
                    failing_since = math.inf
                    continue
                failing_since = min(failing_since, monotonic())
                count = len(nodes.all(request.skip))
                tried_all = self._attempts >= min(count, 5)  # even with little patience, try up to five addresses
                if monotonic() >= self._give_up and tried_all:
                    raise self.undecided() from self._causes.error()
                # Back off after each round through all addresses.
                if not count or self._attempts % count == 0:
                    # Warn if an acquire's wait is not over, and its attempts have failed for longer than one timeout.
                    if failing_since + limits.ATTEMPT_SECONDS < monotonic() < request.queue_until:
                        nodes.waiters.get().warn(f"{self._name}: still waiting, and its attempts fail", str(self._causes))
                    await back_off(nodes, again=self._attempts > 2 * count)
        finally:
            self._close_previous()
            self._hedge.close()

    def _may_go_on(self) -> None:
        """Calls the request's `before` function. A LeaseLost from it becomes OutcomeUnknown if an attempt may have been
        applied."""
        try:
            self._request.before()
        except LeaseLost as lost:
            if self.unknown:
                raise OutcomeUnknown(f"{self._name}: it may have happened, but the lease was lost before a node said so: {self._causes}") from lost
            raise

    async def _attempt(self, address: Address) -> Answer | None:
        """Makes one attempt. Returns its answer if it succeeds, and None if the call should retry. Raises if the call
        has failed."""
        self._attempts += 1
        self.address = address
        # Wait for our turn in a burst of attempts. A holder's requests (releases and cancels) go first.
        await self._nodes.driver.pace(self._request.priority is Priority.HOLDER)
        credentials = self._nodes.credentials
        await credentials.refresh()
        self._token = credentials.token
        request = self._request
        connection = self._nodes.connection(address, self._seconds * request.stretch, request.priority)
        stays_open = connected = False
        tried = monotonic()
        try:
            await connection.open()
            connected = True
            self._may_go_on()  # check again, because connecting takes time
            # From here on, the attempt may be applied. If an answer shows that it was not, was_unknown is restored
            # below.
            sent, was_unknown, self.unknown = clock.clocks(), self.unknown, True
            headers = {"Idempotency-Key": request.key, **request.headers, **authorization(self._token)}
            await connection.send(request.method, request.path, headers, request.body())
            # An acquire waits here in the lease's queue. If _queued returns True, the attempt is due to be replaced,
            # and stays open as _previous.
            if monotonic() < request.queue_until and await self._queued(connection):
                self._close_previous()
                self._previous, self._reached, stays_open = connection, True, True
                return None
            if self._hedged:
                stays_open = True  # the Hedge now owns the connection, and closes it
                # The answer may belong to an earlier attempt, so take over that attempt's connection, send time and
                # auth token. The last argument gives a read more time while a large answer arrives.
                connection, sent, self._token = await self._hedge.first_answer(Attempt(connection, sent, self._token), self._seconds, request.method == "GET")
                address, response = connection.address, connection.response
            else:
                response = await connection.receive(stream=request.stream)
                stays_open = request.stream and self._succeeded(response)
        except NoDescriptor as e:
            await self._lacks_descriptor(address, e)
            return None
        except NetworkError as e:
            if isinstance(e, TimedOut):
                self._unanswered[address] = tried
            if connected and isinstance(e, TimedOut) and not self._hedged:
                request.stretch = min(2 * request.stretch, limits.MAX_STRETCH)
            # A pooled connection can be closed although its node is healthy. The first such failure doesn't count as an
            # attempt.
            if isinstance(e, KeptConnectionClosed) and not self._reconnected:
                self._reconnected = True
                self._attempts -= 1
            self._causes.note(address, e)
            self._nodes.broke(address, e)
            # A TLS handshake may have failed because the TLS files have changed. So reread them sooner than usual.
            await credentials.refresh(limits.REREAD_SECONDS / 10)
            return None
        finally:
            if not stays_open:
                self._close_previous()
                connection.close()
        self._note_answer(address, response, sent[0])
        # Record whether the auth token was accepted. This suspends only after a 401.
        await credentials.note(self._token, response.status)
        if self._succeeded(response):
            # Record the cluster's id, by which lead() notices that the cluster was replaced.
            self._nodes.answered_by = response.headers.get("fencepost-cluster", "")
            self._nodes.answered(address, response)
            return Answer(response, sent, connection)
        self.unknown = was_unknown
        self._judge(address, response)
        return None

    def _note_answer(self, address: Address, response: Response, sent: float) -> None:
        """Tells Nodes if this answer, to the attempt sent at `sent`, shows that the nodes of earlier attempts are silent."""
        self._unanswered.pop(address, None)
        if not self._unanswered:
            return
        # Without hedging, an overdue attempt is closed, and the next one gets more time. If that one needed the extra
        # time, the whole cluster may be slow, and the first node might have answered just as soon (C25).
        fair = self._hedged or monotonic() - sent < self._seconds
        if fair and (self._succeeded(response) or _is_decisive(*refusal(address, response, self._token))):
            self._nodes.moved_on(self._unanswered, address, sent)

    async def _lacks_descriptor(self, address: Address, error: NoDescriptor) -> None:
        """Handles an attempt that got no file descriptor.

        For a waiter that can't have a place in the queue yet, it raises the error, so that the caller can wait outside
        the queue. Any other call will retry."""
        if self._request.priority is Priority.WAITER and not self.unknown:
            raise error
        self._causes.note(address, error)
        if not self._previous:  # with a previous attempt, no backoff is needed: closing it frees a descriptor
            await back_off(self._nodes)

    async def _queued(self, connection: Connection) -> bool:
        """Waits while an acquire is in the lease's queue.

        Returns False when the answer begins to arrive, and True when it is time to replace this attempt with a new one.
        Meanwhile it probes the node, and raises NetworkError if the node doesn't respond."""
        began = monotonic()
        probe = self._nodes.waiters.get().probe(connection.address)  # the node's liveness check, which all waiters share
        while not await connection.arrives(limits.PROBE_SECONDS):
            self._nodes.pacing.get().keep_warm()  # keep connections to the spare nodes while we wait
            if failure := probe.failure_since(began):
                raise failure
            # Replace the attempt if the wait has ended and the answer is overdue, or if the attempt has been silent for
            # so long that a proxy might close it.
            if monotonic() >= min(self._request.queue_until + connection.seconds, began + limits.QUEUE_SECONDS):
                return True
            # By now this attempt has had time to reach the queue, so the previous one is no longer needed.
            if monotonic() >= began + limits.ATTEMPT_SECONDS:
                self._close_previous()
            await self._nodes.credentials.refresh()
            if self._nodes.credentials.token != self._token:  # a node ends the wait once it stops accepting the old auth token
                return True
            if probe.is_due():
                seconds = max(probe.seconds, limits.CONNECT_SECONDS * self._request.stretch)
                if response := await probe.run(self._nodes.connection(connection.address, seconds)):
                    self._nodes.heard(response)  # records the leader that the response names
        return False

    def _succeeded(self, response: Response) -> bool:
        """Reports whether the response is a 200 with the expected content. A 200 from a server that is not fencepost is
        no success."""
        if response.status != 200:
            return False
        if self._request.stream:
            return response.headers.get("content-type", "").startswith("text/event-stream")
        expect = self._request.expect
        if callable(expect):
            return expect(response.document)
        return not expect or expect in response.document

    def _judge(self, address: Address, response: Response) -> None:
        """Handles an answer that is not a success. Raises if the answer ends the call, and returns if the call should
        retry."""
        refused, of_proxy = refusal(address, response, self._token)
        self._causes.note(address, refused, of_node=not of_proxy)
        if not of_proxy and response.status < 500:
            self._nodes.answered_by = response.headers.get("fencepost-cluster", "")
        if _is_decisive(refused, of_proxy):
            self._nodes.answered(address, response)
            raise refused  # these answers are final, even if an earlier attempt had an unknown outcome (C1)
        self._nodes.refused(address)  # switch nodes even after a refusal: another node may know newer permissions
        self._reached = self._reached or not of_proxy
        # After a 5xx, or a 2xx that is not the expected answer, retry. The attempt may have been applied, unless its
        # error code is in _NOT_APPLIED.
        if not 300 <= response.status < 500:
            self.unknown = self.unknown or refused.code not in _NOT_APPLIED
            return
        # The waiter's access was revoked, and the node has removed it from the queue. So no earlier attempt has any
        # effect.
        if refused.reason == "cancelled":
            self.unknown = False
        if response.status == 401 and monotonic() < self._give_up and self._nodes.credentials.rotating(self._nodes.patience):
            return  # the auth token is being rotated, and its file may soon have a valid one
        if self._request.awaits_route and self._nodes.lost_route(response):
            self._nodes.waiters.get().warn(f"{self._name}: still trying", str(refused))  # a proxy's 404, which may be temporary
            return
        # After a proxy's refusal, retry if a node has answered before, or if some address is still untried.
        if of_proxy and (self._reached or self._attempts < len(self._nodes.all())):
            return  # another address may lead to a node
        if self.unknown and monotonic() < self._request.queue_until and (of_proxy or response.status == 429):
            return  # a waiter that may have a place in the queue retries after a proxy's refusal or a 429
        # key_expired means that the cluster can no longer tell whether it has applied an earlier attempt.
        self.unknown = self.unknown or refused.code == "key_expired"
        if self.unknown and self._request.method != "GET":
            raise self.undecided() from refused
        raise refused

    def _close_previous(self) -> None:
        if self._previous:
            self._previous.close()
            self._previous = None

    def undecided(self) -> Error:
        """Returns the error for a call that ends without a deciding answer. A read changes nothing, so its outcome is
        never unknown."""
        if self.unknown and self._request.method != "GET":
            return OutcomeUnknown(f"{self._name}: it may have happened, but no node has said so: {self._causes}")
        return Unavailable(f"{self._name}: unavailable: {self._causes}")


def _is_decisive(refused: Refused, of_proxy: bool) -> bool:
    """Reports whether a refusal is the cluster's decision on the request."""
    return refused.status in (404, 409, 412, 422) and bool(refused.code) and not of_proxy


def refusal(address: Address, response: Response, token: Secret) -> tuple[Refused, bool]:
    """Converts a failed answer into (the Refused error, of_proxy).

    of_proxy is true if the answer comes from a proxy or another server that is not fencepost. token is the request's
    auth token, which is removed from any text that the error quotes."""
    problem, of_node = response.document, "fencepost-node" in response.headers
    code = problem.get("code")
    is_problem = response.headers.get("content-type", "").startswith("application/problem+json")
    # A node's error is a problem document with a code. A 503 counts only with one of the codes that nodes use.
    ours = is_problem and isinstance(code, str) and code and (response.status != 503 or code in _NOT_APPLIED)
    if ours or problem and of_node:  # any other JSON object counts too, if it comes with a node's header
        return {"lease_held": Held, "compacted": Compacted}.get(str(code), Refused)(response.status, problem), False
    if response.status == 400 and address.endpoint.scheme == "http" and _NEEDS_TLS in response.body:
        return Refused(response.status, {"title": f"the server at {address} accepts only TLS: write its endpoint with https://"}), not of_node
    said = str(Refused(response.status, problem)) if code else response.body.decode(errors="replace")
    if token:  # an error page may quote the request
        said = said.replace(token, "<secret>")
    # Make the quoted text one printable line of at most 200 characters.
    said = " ".join("".join(c if c.isprintable() else " " for c in said[:1000]).split())[:200]
    who = "a node" if of_node else f"a proxy or other server at {address}, not by fencepost"
    return Refused(response.status, {"title": f"answered by {who}: {said or 'no details'}"}), not of_node

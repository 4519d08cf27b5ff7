"""Chooses the node for each attempt, and discovers the cluster's members in the background.

- A "configured" address comes from the user's endpoints. A "discovered" one comes from a "poll": a request for the
  cluster's list of members. Only discovered members have Address.cluster set.
- A "spare" is another node with TLS that the client could fail over to. To "warm" it is to connect to it ahead of time,
  which pacing.py schedules.
- The "digest" is a hash of the member list. Renewals return it too, which saves polls while it stays the same (C10).
- A "discovery" is one background round: it polls if necessary, updates the members, and warms a spare.
- An address's "target" is its IP address and port.
- limits.MEMBERS_SECONDS (5 s) is the usual pause between discoveries. After a change, the pause is a fifth of that.
- pool.addresses() returns the addresses with an idle connection. pool.busy holds those with a connection in use.
- A PerProcess holds a value, returned by get(), that a forked child creates afresh."""

import contextlib
import functools
import math
import urllib.parse
import weakref
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from .. import _limits as limits
from .._credentials.credentials import Credentials, authorization
from .._errors import KeptConnectionClosed, NetworkError, NoDescriptor, TimedOut
from .._http.connection import Connection
from .._http.endpoints import Address, Endpoint
from .._http.messages import Response
from .._http.pool import Pool
from .._http.pooled import Chore, PooledConnection
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority, part_used
from .._runtime.driver import Background, Driver
from .._runtime.process import PerProcess
from .members import Failure, Roster
from .pacing import Pacing
from .waiters import Waiters

_RETURN_SECONDS = 10.0  # how long to avoid a leader that has failed this client, per consecutive failure
# The least time between two reconnects that error answers cause. When the cluster has no majority, all clients get such
# answers.
_RECONNECT_SECONDS = 1.0
_POLL_DELAY_SECONDS = 0.1  # the delay before a poll, so that a short-lived client never polls
# How many such delays a poll waits for the node's busy connection, so that a slow node gets no extra handshake for a
# poll.
_MAX_POLL_DELAYS = 50
# Fractions of the process's file descriptors in use. Spares are warmed below the first, and closed from the second. The
# gap between the two keeps a connection from being opened and closed over and over.
_WARM_BELOW = 0.5
_CLOSE_SPARES_FROM = 0.75


class _Listing(NamedTuple):
    """The answer to a poll."""

    cluster: Mapping[str, Any]
    digest: str | None  # None if the node has sent none


class Nodes:
    """A client's view of the cluster: the nodes' addresses, their recent failures, and the pool of connections.

    Callers get an address from pick, and report the result with answered, refused, broke or failed. pick prefers the
    leader if it is at a configured address, then the address that answered last, and then the one that failed longest
    ago. It picks a discovered member only once all configured addresses have failed.

    Threads share this object without a lock. A race costs at most one attempt at a bad address."""

    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint], credentials: Credentials, patience: float) -> None:
        self.driver, self.endpoints, self.credentials, self.patience = driver, endpoints, credentials, patience
        self.members: tuple[Address, ...] = ()  # the discovered addresses
        # The id of the cluster that last decided a call. It is "" if that answer had no id, and None before the first
        # such answer.
        self.answered_by: str | None = None
        self._at: Address | None = None  # the address in use; None if pick has to choose one
        self._failures: dict[Address, Failure] = {}  # each address's failures since it last answered
        self._silent_since: dict[tuple[Any, ...], float] = {}  # by target; see silent_since
        self._reconnect_from = -math.inf  # the earliest time at which `refused` may close connections again
        self._leader: str | None = None  # the leader's URL in the latest answer; None until a node has answered
        # The pause between discoveries is short after a change, and doubles up to limits.MEMBERS_SECONDS.
        self._discovery, self._discovery_pause = Background(driver), 0.0
        self._roster = Roster(driver, credentials)  # checks new members, and lists in `former` the configured ones that have left
        self._listing: _Listing | None = None  # the result of the latest successful poll
        self._pool = PerProcess(Pool)
        self.waiters = PerProcess(Waiters)  # the probes and warnings that all waiters share
        self.pacing = PerProcess(Pacing)  # decides when to poll and when to warm

    def connection(self, address: Address, seconds: float, priority: Priority = Priority.NORMAL) -> Connection:
        """Returns a pooled connection that the caller still has to open. seconds is the timeout of its requests."""
        return PooledConnection(self.driver, address, self.credentials.tls, seconds, self._pool.get(), priority, self.all)

    def close_idle(self) -> None:
        self._pool.get().close()

    def configured(self) -> list[Address]:
        return [address for endpoint in self.endpoints for address in endpoint.addresses]

    def unresolved(self) -> list[str]:
        """Returns one message for each endpoint that DNS has not resolved, with the reason."""
        return [f"{endpoint.url}: {endpoint.problem}" for endpoint in self.endpoints if not endpoint.addresses]

    def all(self, skip: Collection[Address] = ()) -> list[Address]:
        """Returns the configured addresses, followed by the discovered ones that are not among them. It leaves out
        those in skip."""
        configured = self.configured()
        targets = {address.target for address in configured}
        addresses = configured + [member for member in self.members if member.target not in targets]
        return [address for address in addresses if address not in skip] if skip else addresses

    def pick(self, skip: Collection[Address] = ()) -> Address | None:
        """Returns the address for the next attempt, which is none of `skip`. Returns None if there is no other, or if no
        endpoint has been resolved yet."""
        at, among, failures = self._at, self.all(skip), self._failures
        if at and at in among:
            return at if skip else self._replace_if_restarted(at)
        # While some configured address has not failed, ignore the discovered members.
        if any(not address.cluster and address not in failures for address in among):
            among = [address for address in among if not address.cluster]
        # Failure.until is the time until which an address is avoided. It is lowest for an address without failures.
        return min(among, key=lambda address: failures.get(address, Failure()).until) if among else None

    def _replace_if_restarted(self, at: Address) -> Address:
        """Returns `at`, the address in use, unless its node has closed our idle connections. It then switches to a
        connected spare, if any.

        A node closes all its connections when it restarts, and is rarely the leader afterwards."""
        pool = self._pool.get()
        idle = pool.addresses()
        # Stay if we had no idle connection to `at`, have none to another node, or the one to `at` is still open.
        if at not in idle or len(idle) == 1 or pool.is_connected(at):
            return at
        for spare in self._spares(at):
            if monotonic() >= self._failures.get(spare, Failure()).until and pool.is_connected(spare):
                self._at = spare
                return spare
        return at

    def _spares(self, at: Address) -> list[Address]:
        """Returns the spares for the address `at`, in the order in which a failover would try them.

        Discovered members are included only if `at` is a discovered member itself, or is the only configured address
        and belongs to a member. So a client that was given a proxy doesn't connect to the members behind it."""
        candidates = self.configured()
        given_one_member = len(candidates) == 1 and any(member.target == at.target for member in self.members)
        if given_one_member or at.cluster:
            candidates = self.all()
        spares = [other for other in candidates if other != at and other.endpoint.scheme == "https" and other.target not in self._roster.former]
        return sorted(spares, key=lambda spare: self._failures.get(spare, Failure()).until)

    def answered(self, address: Address, response: Response, *, background: bool = False) -> None:
        """Records that an address has answered. The client keeps using it, or switches to the leader that it names,
        which saves a hop.

        background is true for a renewal or a poll. The client then switches only if that needs no TLS handshake,
        because all holders would make that handshake at the same time."""
        self._failures.pop(address, None)
        self._pool.get().forget_check()  # the next timeout must check afresh whether the network works
        best = self._leader_instead(address, response.headers.get("fencepost-leader", ""))
        if background and best != address and best.endpoint.scheme == "https" and not self._pool.get().is_connected(best):
            best = address
        if self._at != best:
            self._at, self._discovery_pause = best, limits.MEMBERS_SECONDS / 5
        self.heard(response)

    def _leader_instead(self, address: Address, url: str) -> Address:
        """Returns the address of the leader at url, if that address is configured and has not failed recently.
        Otherwise it returns address.

        Discovered addresses don't qualify, because a user who configures a proxy wants the proxy to be used."""
        leader = _host_and_port(url)
        if not leader or address.is_at(*leader):
            return address
        for candidate in self.configured():
            failure = self._failures.get(candidate, Failure())
            # If the leader has failed, avoid it for longer: _RETURN_SECONDS for each consecutive failure, up to six.
            if candidate.is_at(*leader) and monotonic() >= failure.until + _RETURN_SECONDS * min(failure.times, 6):
                return candidate
        return address

    def heard(self, response: Response) -> None:
        """Records the leader that a node's response names. A new leader may mean new members, so the next discovery
        then comes sooner."""
        leader = response.headers.get("fencepost-leader", "")
        if "fencepost-cluster" in response.headers and leader != self._leader:
            self._leader, self._discovery_pause = leader, limits.MEMBERS_SECONDS / 5
        self.refresh()

    def lost_route(self, response: Response) -> bool:
        """Reports whether the response is a proxy's 404, although the client has reached the cluster before.

        An ingress answers like that while it is being reconfigured."""
        return response.status == 404 and "fencepost-node" not in response.headers and self._leader is not None

    def failed(self, address: Address, silence: float = 0.0) -> None:
        """Records a failure of an address, and stops using it.

        silence is how many seconds the address was unresponsive. If it is positive, the address is avoided for a while."""
        known = self.all()
        failures = {a: failure for a, failure in self._failures.copy().items() if a in known}
        # Avoid it for the length of the silence (at most CONNECT_SECONDS) per consecutive failure, up to AVOID_SECONDS.
        failures[address] = failures.get(address, Failure()).again(min(silence, limits.CONNECT_SECONDS), limits.AVOID_SECONDS)
        self._failures = failures
        if self._at == address:
            self._at = None
        address.endpoint.refresh(soon=True)  # its name may have a new IP address

    def refused(self, address: Address) -> None:
        """Records an error answer from an address, and stops using it.

        If no other address is usable, it also closes the idle connections to this one, at most once in
        _RECONNECT_SECONDS. The address may be a load balancer's, where only a new connection reaches another node."""
        self.failed(address)
        pool = self._pool.get()
        # An address is usable if it has an idle connection, or is configured and has not failed.
        usable = pool.addresses().intersection(self.all())
        usable.update(other for other in self.configured() if other not in self._failures)
        if not usable - {address} and monotonic() >= self._reconnect_from:
            self._reconnect_from = monotonic() + _RECONNECT_SECONDS
            pool.close(address)

    def broke(self, address: Address, error: NetworkError) -> None:
        """Records a network error at an address, and stops using it, unless the error says nothing about the node."""
        if isinstance(error, KeptConnectionClosed):  # a pooled connection was closed without an answer
            # A NAT may have dropped the other idle connections too. Close them, so that the next attempt gets a new
            # one.
            self._pool.get().close(address)
        elif not isinstance(error, NoDescriptor):  # running out of file descriptors is not the node's fault
            self.failed(address, math.inf if isinstance(error, TimedOut) else 0.0)  # avoid it for a while only after a timeout

    def moved_on(self, unanswered: Mapping[Address, float], to: Address, asked: float) -> None:
        """Records that the address `to` has answered a call that other nodes have left unanswered. The watches and
        mirrors on those nodes then move, too.

        unanswered has the monotonic time at which the call was sent to each address that has timed out, and asked
        that for `to`. A node that was asked later has had less time, so it may be just as fast (C25)."""
        if not unanswered:
            return
        known = {address.target for address in self.all()}
        silent = {target: sent for target, sent in self._silent_since.copy().items() if target in known}
        for address, sent in unanswered.items():
            if address.target != to.target and sent < asked:
                silent[address.target] = max(sent, self.silent_since(address))
        self._silent_since = silent

    def silent_since(self, address: Address) -> float:
        """Returns when the latest call was sent that this address has left unanswered, and another node has answered."""
        return self._silent_since.get(address.target, -math.inf)

    async def await_lookups(self) -> None:
        """Starts the DNS lookups that are due, and waits briefly for them. Renewals must not call this, because they
        never wait for DNS."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        for endpoint in self.endpoints:
            await endpoint.await_lookup()

    def refresh(self) -> float:
        """Starts the DNS lookups and the discovery that are due, in the background. Returns the seconds after which to
        call it again."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        if self._leader is None:  # no node has answered yet, so don't poll
            return limits.LOOKUP_SECONDS
        # The reference is weak, so that a pending discovery doesn't keep an unused client alive.
        alive, driver = weakref.ref(self), self.driver

        async def discover() -> None:
            await driver.sleep(_POLL_DELAY_SECONDS)
            if nodes := alive():
                await nodes._discover()

        # start does nothing if the last discovery is still running, or began less than this pause ago.
        self._discovery.start(discover, max(self._discovery_pause, self.pacing.get().min_poll_pause()))
        return limits.MEMBERS_SECONDS / 5

    async def _pick_for_poll(self) -> Address | None:
        """Picks the address to poll. If all connections to it are in use, it first waits a while for one, to avoid
        opening another."""
        pool = self._pool.get()
        for _ in range(_MAX_POLL_DELAYS):
            address = self.pick()
            if address not in pool.busy or address in pool.addresses():
                return address
            await self.driver.sleep(_POLL_DELAY_SECONDS)
        return self.pick()

    async def _discover(self) -> None:
        """Updates the members, and warms a spare. It skips the poll if a recent renewal has shown that the member list
        is unchanged."""
        listing = self._listing
        address = self.pick()
        if not (listing and address and self.pacing.get().confirms(listing.digest)):
            await self._poll()
            return
        pool = self._pool.get()
        if address in pool.busy or address in pool.addresses():  # a spare is useful only if connections are kept alive
            self._warm(address, None)  # None: there was no poll to time
        self._discovery_pause = min(2 * self._discovery_pause, limits.MEMBERS_SECONDS)
        await self._learn(address.endpoint.scheme, listing.cluster)  # a member may be due for another check or DNS lookup

    async def _poll(self) -> None:
        """Asks for the cluster's members, trying one address after another, and updates self.members."""
        unanswered: dict[Address, float] = {}  # when the poll was sent to each address that has timed out
        for _ in self.all():
            address = await self._pick_for_poll()
            if address is None:
                return
            await self.credentials.refresh()
            token = self.credentials.token
            tried = monotonic()
            try:
                with contextlib.closing(self.connection(address, limits.MAX_STRETCH * limits.ATTEMPT_SECONDS)) as connection:
                    await connection.open()
                    began = monotonic()
                    response = await connection.get("/v1/cluster?consistency=stale", {"Prefer": "return=minimal", **authorization(token)})
            except NetworkError as e:
                if isinstance(e, TimedOut):
                    unanswered[address] = tried
                self.broke(address, e)
                continue
            if connection.kept and response.status < 500:  # a spare is useful only if connections are kept alive
                self._warm(address, monotonic() - began)
            await self.credentials.note(token, response.status)  # records whether the auth token was accepted
            self._discovery_pause = min(2 * self._discovery_pause, limits.MEMBERS_SECONDS)
            cluster = response.document
            if response.status == 200 and cluster.get("cluster_id") and cluster.get("leader") and not cluster.get("removed"):
                self.answered(address, response, background=True)
                self.moved_on(unanswered, address, tried)
                self._listing = _Listing(cluster, response.headers.get("fencepost-members"))
                await self._learn(address.endpoint.scheme, cluster)
                return
            if 200 < response.status < 500:
                return  # the request is refused, for example for lack of permission
            self.refused(address)  # the node has failed, has no leader or was removed, so its list may be outdated

    def _warm(self, polled: Address, took: float | None) -> None:
        """Pings one spare if Pacing says that it is due, or closes the spares' connections if file descriptors are
        scarce.

        polled is the address in use. took is how many seconds its poll took, or None if the poll was skipped."""
        pool, pacing = self._pool.get(), self.pacing.get()

        def connected(address: Address) -> bool:
            return address in pool.busy or pool.is_connected(address)

        spares = self._spares(polled)
        used = part_used()  # the fraction of the process's file descriptors in use
        if used >= _CLOSE_SPARES_FROM:
            for address in spares:
                pool.close(address)
        elif used < _WARM_BELOW and (spare := pacing.next_to_warm(polled, took, spares, connected)):
            Chore(self.driver, spare, self.credentials.tls, pool).warm(pacing.ping_answered)  # pings it in the background

    async def _learn(self, scheme: str, cluster: Mapping[str, Any]) -> None:
        """Updates self.members from the body of a poll's answer."""
        configured = self.configured()
        members = await self._roster.update(scheme, cluster, configured)
        if set(members) != set(self.members):
            self._discovery_pause = limits.MEMBERS_SECONDS / 5
        self.members = members
        for address in configured:
            if address.target in self._roster.former and address != self._at:
                # This address has left the cluster. Avoid it now, so that no renewal spends its time finding that out.
                self.failed(address, limits.CONNECT_SECONDS)


@functools.lru_cache(maxsize=64)
def _host_and_port(url: str) -> tuple[str, int] | None:
    try:
        parts = urllib.parse.urlsplit(url)
        return (parts.hostname, parts.port) if parts.hostname and parts.port else None
    except ValueError:
        return None

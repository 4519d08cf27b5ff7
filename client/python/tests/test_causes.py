"""A failure names the most telling cause among its recent attempts (C28)."""

import contextlib
import itertools
import json
import logging
import math
import socket
import unittest
import unittest.mock

from fencepost import Client, Lease, LeaseLost, NotRecorded, Unavailable
from fencepost._cluster.calls import Call, Request
from fencepost._cluster.causes import Causes
from fencepost._errors import NetworkError, NoDescriptor, Refused
from fencepost._runtime import clock
from fencepost._runtime.blocking import run

from .servers import Raw, be_patient, eventually, reply

PROBLEM = "Content-Type: application/problem+json\r\n"
NO_LEADER = reply(503, b'{"code":"no_leader","detail":"there is no leader"}', PROBLEM)
WELL = reply(200, json.dumps({"token": 7, "expires_in_ms": 3_600_000, "released": True, "version": 8}).encode())


class Case(unittest.TestCase):
    def setUp(self) -> None:
        be_patient(self)
        self.dead = [self.closed_port(), self.closed_port()]
        self.expected = "no_leader: there is no leader; no answer from " + ", ".join(sorted(self.dead))

    def closed_port(self) -> str:
        reserved = self.enterContext(socket.socket())  # bound, but not listening
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    def client(self, node: Raw, patience: float | None = 0) -> Client:
        return Client([node.url, *self.dead], patience=patience)


class Calls(Case):
    def test_a_node_that_has_answered_comes_first(self) -> None:
        with self.assertRaises(Unavailable) as raised:
            self.client(Raw(self, lambda request: NO_LEADER)).get("k")
        self.assertEqual(str(raised.exception), "GET /v1/kv/k: unavailable: " + self.expected)

    def test_a_node_tells_more_than_a_proxy_that_answers_later(self) -> None:
        client = Client([Raw(self, lambda request: NO_LEADER).url, Raw(self, lambda request: reply(502, b"")).url], patience=0)
        self.assertRaisesRegex(Unavailable, "unavailable: no_leader: there is no leader$", client.get, "k")

    def test_a_broken_connection_tells_more_than_a_refused_one(self) -> None:
        node = Raw(self, lambda request: b"")
        self.assertRaisesRegex(Unavailable, f"unavailable: {node.url}: the connection was closed", self.client(node).get, "k")

    def test_a_later_attempt_replaces_the_failure_of_its_node(self) -> None:
        nodes = Client(self.dead)._nodes
        first, second = nodes.all()
        causes = Causes(nodes)
        causes.note(first, Refused(503, {"code": "no_leader"}), of_node=True)
        causes.note(second, NoDescriptor("too many open files"))
        causes.note(first, NetworkError("timed out"))
        self.assertEqual(str(causes), f"{first}: timed out")

    def test_only_eight_nodes_are_kept(self) -> None:
        nodes = Client([self.closed_port() for _ in range(9)])._nodes
        causes = Causes(nodes)
        for address in nodes.all():
            causes.note(address, NetworkError("timed out"))
        self.assertEqual(str(causes).count("127.0.0.1"), 8)

    def test_a_wait_that_one_failure_interrupts_logs_nothing(self) -> None:
        now = [clock.monotonic()]

        def answer(request: bytes) -> bytes:
            if b"/acquire" not in request or sum(b"/acquire" in seen for seen in node.requests) > 1:
                return WELL
            now[0] += 600  # the wait has lasted long when its connection breaks
            return b""

        node = Raw(self, answer)
        with (
            unittest.mock.patch("fencepost._cluster.calls.monotonic", lambda: now[0]),
            self.assertNoLogs("fencepost", logging.WARNING),
            Lease("job", 3600, wait=math.inf, client=Client(node.url)),
        ):
            self.assertEqual(sum(b"/acquire" in seen for seen in node.requests), 2)

    def test_a_wait_forgets_the_failures_from_before_it_has_queued(self) -> None:
        first = Raw(self, lambda request: NO_LEADER)
        second = Raw(self, lambda request: WELL)
        nodes = Client([first.url, second.url])._nodes
        causes = Causes(nodes)
        with unittest.mock.patch.object(Call, "_queued", side_effect=[False, True, False]) as queued:
            run(Call(nodes, Request("POST", "/acquire", queue_until=math.inf), causes).run())
        self.assertEqual((queued.call_count, str(causes)), (3, ""))


class Leases(Case):
    def test_a_loss_names_the_renewals_since_the_last_success(self) -> None:
        due_at_once = reply(200, b'{"token":7,"expires_in_ms":2400000}')
        node = Raw(self, lambda request: due_at_once if b"/acquire" in request else NO_LEADER if b"/renew" in request else WELL)
        with self.assertLogs("fencepost") as logs, self.assertRaises(LeaseLost) as raised, Lease("job", 3600, client=self.client(node)) as lease:
            eventually("each node has failed", lambda: str(lease._grant.causes) == self.expected)
            lease._grant.deadline = clock.clocks()
        self.assertEndsWith(str(raised.exception), "it could not be renewed in time: " + self.expected)
        self.assertIn("lease lost: job (token 7): it could not be renewed in time: " + self.expected, "\n".join(logs.output))

    def test_a_renewal_that_succeeds_outdates_the_failures(self) -> None:
        with Lease("job", 3600, client=self.client(Raw(self, lambda request: WELL))) as lease:
            grant = lease._grant
            grant.causes.note(grant.nodes.all()[1], NetworkError("timed out"))
            grant.extend(clock.clocks(), 3600)
            self.assertEqual(str(grant.causes), "")

    def test_the_record_of_a_success_names_its_latest_failures(self) -> None:
        puts = itertools.count()
        running: list[Lease] = []

        def answer(request: bytes) -> bytes:
            if request.startswith(b"GET /v1/kv"):
                return reply(404, b'{"code":"not_found"}', PROBLEM)
            if not (running and request.startswith(b"PUT")):
                return WELL
            if next(puts) == 0:
                return reply(503, b'{"code":"overloaded"}', PROBLEM)
            running[0]._grant.deadline = clock.clocks()
            return NO_LEADER

        with unittest.mock.patch("fencepost._limits.PATIENCE_SECONDS", 0), self.assertLogs("fencepost"), self.assertRaises(NotRecorded) as raised:
            self.client(Raw(self, answer), patience=None).once("job", lambda lease, run: running.append(lease), value="a", ttl=3600, wait=0)
        self.assertEndsWith(str(raised.exception), self.expected)


class Streams(Case):
    def test_a_mirror_forgets_the_failures_from_before_a_message(self) -> None:
        stream = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n: heartbeat\n\n"
        answers = itertools.chain([NO_LEADER], itertools.repeat(stream))
        node = Raw(self, lambda request: next(answers) if b"/v1/mirror" in request else WELL)
        with (
            unittest.mock.patch("fencepost._cluster.waiters.Waiters.warn") as warn,
            unittest.mock.patch("fencepost._mirror.connect.pause_after"),
            contextlib.closing(self.client(node)) as client,
            client.mirror(),
        ):
            eventually("a stream has ended", lambda: warn.called)
        self.assertEqual(warn.call_args_list[0].args[1], f"{node.url}: the answer has ended")

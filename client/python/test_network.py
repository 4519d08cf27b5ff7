"""Bad addresses, proxies, DNS and members, with scripted servers. cmd/fencepost/edgepython_linux_test.go has real ones."""

from __future__ import annotations

import contextlib
import json
import math
import re
import socket
import socketserver
import threading
import time
import unittest
import unittest.mock
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import fencepost
from fencepost import Client, Lease, LeaseLost, OutcomeUnknown, Refused, Unavailable
from test_fencepost import Hung, Node, eventually


def reply(status: int, body: bytes, headers: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\nConnection: close\r\n{headers}\r\n".encode() + body


def trickle(beginning: bytes) -> Iterator[bytes]:
    yield beginning
    for _ in range(6000):
        time.sleep(0.05)
        yield b"x"


class Raw:
    """Answers each connection's first request with the test's bytes."""

    def __init__(self, test: unittest.TestCase, answer: Callable[[bytes], bytes | Iterable[bytes]]) -> None:
        self.requests: list[bytes] = []  # without their bodies
        requests = self.requests

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                with contextlib.suppress(OSError):
                    head = b""
                    while (line := self.rfile.readline()).strip():
                        head += line
                    length = re.search(rb"Content-Length: (\d+)", head)
                    self.rfile.read(int(length[1]) if length else 0)
                    requests.append(head)
                    parts = answer(head)
                    for part in [parts] if isinstance(parts, bytes) else parts:
                        self.wfile.write(part)

        server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        test.addCleanup(server.server_close)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        test.addCleanup(server.shutdown)
        self.address = f"127.0.0.1:{server.server_address[1]}"
        self.url = "http://" + self.address


class Names(unittest.TestCase):
    """The name "cluster" has the addresses of self.urls."""

    def setUp(self) -> None:
        self.urls: list[str] = []
        self.before_lookup: Callable[[], Any] = lambda: None

        def lookup(host: str, port: int, **options: Any) -> list[Any]:
            self.before_lookup()
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", int(url.split(":")[2]))) for url in self.urls]

        patch = unittest.mock.patch("socket.getaddrinfo", lookup)
        patch.start()
        self.addCleanup(patch.stop)

    def test_every_kind_of_bad_address_is_left(self) -> None:
        answers: dict[str, Callable[[bytes], Any]] = {
            "closes": lambda request: b"",
            "trickles its header": lambda request: trickle(b"HTTP/1.1 200 OK\r\nX: "),
            "trickles its body": lambda request: trickle(b"HTTP/1.1 200 OK\r\nContent-Length: 99999\r\n\r\n"),
            "breaks off": lambda request: reply(200, b'{"token": 1}   ')[:-1],
            "never ends": lambda request: [b"HTTP/1.1 200 OK\r\n\r\n"] + [bytes(1 << 20)] * 20,
            "is not HTTP": lambda request: b"SSH-2.0\r\n",
            "has no leader": lambda request: reply(503, b'{"code": "no_leader"}'),
            "is another web server": lambda request: reply(404, b"<html>"),
            "is another API": lambda request: reply(200, b'{"status": "ok"}'),
        }
        for kind, answer in answers.items():
            bad = Raw(self, answer)
            self.urls = [bad.url, Node(self).url]
            with self.subTest(kind), Lease("a", client=Client("cluster")) as lease:
                self.assertEqual(lease.token, 7)
                self.assertIn(b"\r\nHost: cluster\r\n", bad.requests[0])

    def test_a_waiter_leaves_an_address_that_hangs_or_trickles(self) -> None:
        self.urls = [Hung(self).url, Raw(self, lambda request: trickle(b"HTTP/1.1 200 OK\r\nX: ")).url, Node(self).url]
        with Lease("a", wait=math.inf, client=Client("cluster")) as lease:
            self.assertEqual(lease.token, 7)

    @unittest.mock.patch.object(fencepost, "LOOKUP_SECONDS", 0.01)
    def test_a_renewal_does_not_wait_for_dns(self) -> None:
        node, asked, over = Node(self), threading.Semaphore(0), threading.Event()
        self.addCleanup(over.set)
        self.urls = [node.url]

        def silent() -> None:
            asked.release()
            over.wait()

        with Lease("a", ttl=1.5, client=Client("cluster")):  # the node grants 10 s
            self.before_lookup = silent
            self.assertTrue(asked.acquire(timeout=60))
            renewals = node.asked.count("renew")
            eventually("it renews", lambda: node.asked.count("renew") > renewals + 1)
            self.assertFalse(asked.acquire(blocking=False), "lookups pile up")
        self.assertEqual(node.asked[-1], "release")

    @unittest.mock.patch.object(fencepost, "LOOKUP_SECONDS", 0.0)
    def test_addresses_outlast_a_failed_lookup_and_follow_a_good_one(self) -> None:
        self.urls = [Raw(self, lambda request: reply(200, b"old")).url]
        client = Client("cluster")
        client.get("key")
        self.before_lookup = failing = unittest.mock.Mock(side_effect=socket.gaierror("no such name"))
        while failing.call_count < 2:
            self.assertEqual(client.get("key"), b"old")
        with self.assertRaisesRegex(Unavailable, "http://cluster: (DNS lookup failed: no such name|the name server has not)"):
            Client("cluster")._call("PUT", "/", patience=0)
        self.urls, self.before_lookup = [Raw(self, lambda request: reply(200, b"new")).url], lambda: None
        eventually("it uses the new address", lambda: client.get("key") == b"new")


class Proxies(unittest.TestCase):
    def test_an_error_names_the_proxy(self) -> None:
        for body in b"<html>Service Unavailable</html>", b"", b'{"code": 503}', b'{"code": "upstream_down"}':
            proxy = Raw(self, unittest.mock.Mock(return_value=reply(503, body)))
            client = Client([proxy.url, Raw(self, lambda request: b"").url])  # the last error is not the proxy's
            for method, error in ("GET", Unavailable), ("PUT", OutcomeUnknown):
                with self.subTest(body), self.assertRaisesRegex(error, f"503: answered by a proxy or other server at {proxy.url}, not"):
                    client._call(method, "/", attempt=60, patience=0)

    def test_a_node_is_not_called_a_proxy(self) -> None:
        with self.assertRaises(Unavailable) as raised:
            Client(Node(self, lambda verb: (503, '{"code": "no_leader"}')).url)._call("PUT", "/", attempt=60, patience=0)
        self.assertNotIn("proxy", str(raised.exception))

    def test_a_404_of_a_proxy_is_not_a_missing_key(self) -> None:
        with self.assertRaisesRegex(Refused, "404: answered by a proxy"):
            Client(Raw(self, lambda request: reply(404, b"<html>")).url).get("key")


class Waiters(unittest.TestCase):
    def test_a_waiter_without_limit_sits_out_an_outage(self) -> None:
        outage = [(503, '{"code": "no_leader"}'), (502, "<html>"), (404, "<html>"), (429, '{"code": "too_many_requests"}')] * 2
        node = Node(self, lambda verb: outage.pop(0) if outage and verb == "acquire" else None)
        with unittest.mock.patch.dict(Client._call.__kwdefaults__, patience=0), Lease("a", wait=math.inf, client=Client(node.url)):
            self.assertEqual(outage, [])

    @unittest.mock.patch.object(fencepost, "QUEUE_SECONDS", 0.0)
    def test_the_old_request_stays_until_the_new_one_is_sent(self) -> None:
        sent: list[tuple[str, bool]] = []
        queued = Client._queued

        def spy(client: Client, call: Any, connection: Any, until: float) -> bool:
            sent.append((call.headers["Idempotency-Key"], bool(call.previous and call.previous._sock)))
            return queued(client, call, connection, until)

        def answer(verb: str) -> None:
            if verb == "acquire":
                eventually("it asks again", lambda: len(sent) > 1)

        with unittest.mock.patch.object(Client, "_queued", spy), Lease("a", wait=math.inf, client=Client(Node(self, answer).url)):
            self.assertEqual(sent[:2], [(sent[0][0], False), (sent[0][0], True)])

    def test_a_grant_with_little_time_left_is_renewed_at_once(self) -> None:
        def answer(verb: str) -> tuple[int, str] | None:
            return (200, '{"token": 7, "expires_in_ms": 1000000}') if verb == "acquire" else None

        node = Node(self, answer)
        with Lease("a", ttl=3600, client=Client(node.url)):  # the first third of the TTL would outlast the grant
            eventually("it is renewed", lambda: "renew" in node.asked)

    def test_a_waiter_whose_grant_has_run_out_waits_again(self) -> None:
        node = Node(self, lambda verb: (200, '{"token": 6, "expires_in_ms": 1}') if len(node.asked) == 1 else None)
        with self.assertLogs("fencepost"), Lease("a", wait=math.inf, client=Client(node.url)) as lease:
            self.assertEqual(lease.token, 7)
            self.assertIn("release", node.asked)
        node.asked.clear()
        with self.assertRaises(LeaseLost):
            Lease("a", client=Client(node.url)).__enter__()


class Members(unittest.TestCase):
    def test_only_members_of_the_same_cluster_get_credentials(self) -> None:
        clusters = {"first": "ours", "member": "ours", "stranger": "theirs"}

        def node(name: str) -> Raw:
            def answer(request: bytes) -> bytes:
                cluster = {"cluster_id": "ours", "leader": "first", "nodes": [{"http_addr": n.address} for n in (stranger, member, first)]}
                body = json.dumps(cluster) if b"/v1/cluster" in request else name
                return reply(200, body.encode(), f"Fencepost-Cluster: {clusters[name]}\r\n") if name in clusters else b""

            return Raw(self, answer)

        first, member, stranger = node("first"), node("member"), node("stranger")
        client = Client(first.url, auth_token="secret")
        eventually("it knows the member", lambda: client.get("key") and len(client._nodes.all()) == 2 and stranger.requests)
        del clusters["first"]
        self.assertEqual(client.get("key"), b"member")
        self.assertNotIn(b"secret", b"".join(stranger.requests))

        eventually("the discovery is over", lambda: not client._nodes._discovery._thread.is_alive())
        clusters["member"] = "theirs"  # its address was given away
        member.requests.clear()
        with self.assertRaisesRegex(Unavailable, "not a member of this cluster"):
            client._call("GET", "/", attempt=60, patience=1)
        self.assertNotIn(b"secret", b"".join(member.requests))

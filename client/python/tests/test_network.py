"""HTTP as other servers speak it, DNS, and members, with scripted servers."""

import asyncio
import json
import socket
import threading
import unittest
import unittest.mock

from fencepost import AsyncClient, Client, Unavailable
from fencepost._http.messages import Response

from .servers import Raw, eventually, key, reply

BODY = b'{"version":1,"value_base64":"aGk="}'
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
FRAMINGS = {
    "length": OK + b"content-LENGTH:  35 \r\n\r\n" + BODY,
    "chunks": CHUNKED + b"A;x=y\r\n" + BODY[:10] + b"\r\n19\r\n" + BODY[10:] + b"\r\n0\r\nTrailer: x\r\n\r\n",
    "until the end": b"HTTP/1.0 200\n\n" + BODY,
    "after 100": b"HTTP/1.1 100 Continue\r\n\r\n" + reply(200, BODY),
}


def blocking_get(endpoints):
    return Client(endpoints, patience=0).get("key")


def async_get(endpoints):
    return asyncio.run(AsyncClient(endpoints, patience=0).get("key"))


@unittest.mock.patch.multiple("fencepost._limits", ATTEMPT_SECONDS=60, CONNECT_SECONDS=60)
class Answers(unittest.TestCase):
    def test_each_framing_in_single_bytes(self) -> None:
        for name, answer in FRAMINGS.items():
            with self.subTest(name):
                response = Response()
                for byte in answer:
                    self.assertFalse(response.complete)
                    response.feed(bytes([byte]))
                if not response.complete:
                    response.feed(b"")
                self.assertEqual((response.status, response.body, response.complete), (200, BODY, True))

    def test_each_framing_with_both_drivers(self) -> None:
        for name, answer in FRAMINGS.items():
            url = Raw(self, unittest.mock.Mock(return_value=answer)).url
            with self.subTest(name):
                self.assertEqual((blocking_get(url), async_get(url)), (b"hi", b"hi"))

    def test_broken_answers(self) -> None:
        for why, answer in (
            ("without an answer", b""),
            ("broke off", FRAMINGS["length"][:-1]),
            ("broke off", FRAMINGS["chunks"][:-1]),
            ("not HTTP", b"SSH-2.0\r\n"),
            ("not HTTP", OK + b"Content-Length: -1\r\n\r\n"),
            ("not HTTP", CHUNKED + b"-1\r\n"),
            ("not HTTP", CHUNKED + b"1\r\nab\r\n"),
            ("more than 100 headers", OK + b"X: y\r\n" * 101),
            ("line of more than", OK + b"x" * (1 << 17)),
            ("more than 16777216 bytes", OK + b"\r\n" + bytes(17 << 20)),
            ("a proxy or other server", reply(200, b"[" * 100_000)),
        ):
            url = Raw(self, unittest.mock.Mock(return_value=answer)).url
            for get in blocking_get, async_get:
                with self.subTest(why, get=get), self.assertRaisesRegex(Unavailable, why):
                    get(url)


class Names(unittest.TestCase):
    @unittest.mock.patch("fencepost._limits.LOOKUP_SECONDS", 0.0)
    def test_lookups_do_not_pile_up(self) -> None:
        node, over, lookups = Raw(self, lambda request: key(b"value")), threading.Event(), []
        self.addCleanup(over.set)

        def lookup(host, port, **options):
            lookups.append(host)
            if len(lookups) > 1:
                over.wait()
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

        client = Client(node.url.replace("127.0.0.1", "cluster"))
        with unittest.mock.patch("socket.getaddrinfo", lookup):
            eventually("a lookup hangs", lambda: client.get("key") and len(lookups) > 1)
            self.assertEqual([client.get("key") for _ in range(3)], [b"value"] * 3)
        self.assertEqual(len(lookups), 2)

    def test_an_error_tells_of_dns(self) -> None:
        with unittest.mock.patch("socket.getaddrinfo", side_effect=socket.gaierror("no such name")):
            for get in blocking_get, async_get:
                self.assertRaisesRegex(Unavailable, "http://cluster: (DNS lookup failed: no such name|the name server has not)", get, "cluster")


@unittest.mock.patch.multiple("fencepost._limits", ATTEMPT_SECONDS=60, CONNECT_SECONDS=60)
class Members(unittest.TestCase):
    def test_only_members_of_the_same_cluster_get_credentials(self) -> None:
        clusters = {"first": "ours", "member": "ours", "stranger": "theirs"}

        def node(name: str) -> Raw:
            def answer(request: bytes) -> bytes:
                cluster = {"cluster_id": "ours", "leader": "first", "nodes": [{"http_addr": n.address} for n in (stranger, member, first)]}
                if name not in clusters:
                    return b""
                header = f"Fencepost-Cluster: {clusters[name]}\r\n"
                return reply(200, json.dumps(cluster).encode(), header) if b"/v1/cluster" in request else key(name.encode(), header)

            return Raw(self, answer)

        first, member, stranger = node("first"), node("member"), node("stranger")
        client = Client(first.url, auth_token="secret")
        eventually("it knows the member", lambda: client.get("key") and len(client._nodes.all()) == 2 and stranger.requests)
        del clusters["first"]
        self.assertEqual(client.get("key"), b"member")
        self.assertNotIn(b"secret", b"".join(stranger.requests))

        eventually("the discovery is over", lambda: not client._nodes._discovery.running())
        clusters["member"] = "theirs"  # its address was given away
        member.requests.clear()
        client._nodes.patience = 3
        with self.assertRaisesRegex(Unavailable, "not a member of this cluster"):
            client.get("key")
        self.assertNotIn(b"secret", b"".join(member.requests))

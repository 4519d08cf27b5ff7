"""Input as people type it, and secrets that stay out of errors."""

import asyncio
import functools
import math
import os
import traceback
import unittest
import unittest.mock
from collections.abc import Callable
from typing import Any

from fencepost import AsyncClient, AsyncLease, Client, Error, Lease, Put

from .servers import Raw, key, reply

SECRET = "hunter2-" + "xyzzy"


class Credentials(unittest.TestCase):
    def test_white_space_around_a_token(self) -> None:
        for typed in "tök", "tök\n", "tök\r\n", "tök\r", " tök ", "\ufefftök\r\n":
            node = Raw(self, lambda request: key(b"value"))
            with self.subTest(typed), unittest.mock.patch.dict(os.environ, FENCEPOST_AUTH_TOKEN=typed):
                for client in Client(node.url), Client(node.url, auth_token=typed):
                    client.get("key")
                    self.assertIn("\r\nAuthorization: Bearer tök\r\n".encode(), node.requests[-1])

    def assert_hidden(self, fails: Callable[[], Any], with_locals: bool = True) -> None:
        try:
            fails()
        except (Error, TypeError, ValueError) as e:
            shown = "".join(traceback.TracebackException.from_exception(e, capture_locals=with_locals).format())
            self.assertNotIn("hunter2", shown + repr(e))
        else:
            self.fail("no error")

    def test_a_bad_token_is_not_shown(self) -> None:
        self.assert_hidden(lambda: Client("node", auth_token=SECRET + "\nmore"))
        self.assert_hidden(lambda: Client("node", auth_token=SECRET + "\x00"))
        self.assert_hidden(lambda: Client("node", auth_token=SECRET.encode()))  # type: ignore[arg-type]
        self.assert_hidden(lambda: Client("ftp://node", auth_token=SECRET))

    def test_a_failed_call_does_not_show_the_token(self) -> None:
        client = Client(Raw(self, lambda request: b"").url, auth_token=SECRET, patience=0)
        self.assert_hidden(lambda: client.get("key"))
        with unittest.mock.patch("socket.socket.sendall", side_effect=OSError):
            self.assert_hidden(lambda: client.get("key"))
        waiting = AsyncClient(Raw(self, lambda request: b"").url, auth_token=SECRET, patience=0)
        self.assert_hidden(lambda: asyncio.run(waiting.get("key")))
        self.assertNotIn("hunter2", repr((client, vars(client), vars(client._nodes), vars(Lease("a", client=client)))))

    def test_a_secret_in_the_variable_of_the_fencing_token_is_neither_sent_nor_shown(self) -> None:
        node = Raw(self, lambda request: reply(401, request))
        with unittest.mock.patch.dict(os.environ, FENCEPOST_TOKEN=SECRET, FENCEPOST_LEASE="a", FENCEPOST_ENDPOINTS=node.url):
            self.assert_hidden(lambda: Client().get("key"))
            self.assert_hidden(Lease("a").__enter__)
        self.assertNotIn(b"hunter2", b"".join(node.requests))

    def test_an_error_page_that_quotes_the_request(self) -> None:
        client = Client(Raw(self, lambda request: reply(400, request)).url, auth_token=SECRET)
        self.assert_hidden(lambda: client.get("key"), with_locals=False)

    def test_a_password_in_a_url_is_not_shown(self) -> None:
        for url in "ftp://u:{}@node", "http://u:{}/x@node", "http://u:{},x@node", "http://u:{}@node:port", "http://node:x?token={}":
            with self.subTest(url):
                self.assert_hidden(functools.partial(Client, url.format(SECRET)), with_locals=False)

    def test_a_query_or_fragment_is_refused_and_not_shown(self) -> None:
        for url in "https://node:7001?token={}", "node:7001/?token=a,{} b", "node:7001#{}":
            with self.subTest(url):
                self.assert_hidden(functools.partial(Client, url.format(SECRET)), with_locals=False)

    def test_a_password_in_a_url_is_dropped_with_one_warning(self) -> None:
        node = Raw(self, lambda request: reply(403, b"no"))
        with self.assertLogs("fencepost") as logs:
            for _ in range(2):
                self.assert_hidden(lambda: Client(node.url.replace("//", f"//u:{SECRET}@")).get("key"))
        self.assertEqual(len(logs.output), 1)
        self.assertNotRegex(f"{logs.output} {node.requests}", "hunter2|Authorization")


class Endpoints(unittest.TestCase):
    def test_lists(self) -> None:
        for typed in "a:1, b:2", "a:1,b:2,", " http://a:1/ ,b:2\r\n", ["a:1, b:2"], ["a:1\n", " b:2"], ("a:1", "b:2"):
            with self.subTest(typed):
                self.assertEqual([e.url for e in Client(typed)._nodes.endpoints], ["http://a:1", "http://b:2"])
        with unittest.mock.patch.dict(os.environ, FENCEPOST_ENDPOINTS="a:1, b:2\r"):
            self.assertEqual([e.url for e in Client()._nodes.endpoints], ["http://a:1", "http://b:2"])

    def test_wrong_ones(self) -> None:
        for typed in "", " , ", [], "a b", "a:port", "a:70000", "http://", "http://[::1", "a..b":
            with self.subTest(typed), self.assertRaisesRegex(ValueError, "like http://host:port"):
                Client(typed)
        wrong: Any
        for wrong in b"a:1", [None]:
            with self.subTest(wrong), self.assertRaisesRegex(TypeError, "endpoints must be"):
                Client(wrong)

    def test_a_url_that_cannot_be_a_nodes(self) -> None:
        for typed in "http://a/;http://b/", "http://a:1/http://b:1", "a:1/v1", "http://a:1/v1/", "http:/a:1", "a:1?", "a:1/#":
            for kind in Client, AsyncClient:
                with self.subTest(typed), self.assertRaisesRegex(ValueError, "Separate several by commas, and add no /v1, query or fragment"):
                    kind(typed)

    def test_a_sub_path(self) -> None:
        node = Raw(self, lambda request: key(b"value"))
        for path in "/locks/fencepost", "/locks/fencepost/":
            Client(node.url + path).get("a/b")
            self.assertTrue(node.requests[-1].startswith(b"GET /locks/fencepost/v1/kv/a/b HTTP/1.1\r\n"), node.requests)


class Arguments(unittest.TestCase):
    def test_none_and_other_wrong_values(self) -> None:
        wrong: Any
        for wrong in {"name": None}, {"name": 7}, {"ttl": None}, {"ttl": "10"}, {"wait": None}:
            with self.subTest(wrong), self.assertRaisesRegex(TypeError, next(iter(wrong))):
                Lease(**dict[str, Any]({"name": "a"}, **wrong))
        for wrong in {"ttl": math.inf}, {"ttl": math.nan}, {"wait": math.nan}:
            with self.subTest(wrong), self.assertRaises(ValueError):
                Lease("a", **wrong)

    def test_wrong_writes(self) -> None:
        lease = Lease("a")
        for wrong in None, 5, 1.5, True, [b"a"], {"a": 1}:
            with self.subTest(wrong):
                self.assertRaisesRegex(TypeError, "must be bytes or str", lease.put, "key", wrong)
                self.assertRaisesRegex(TypeError, "must be bytes or str", lease.txn, Put("key", wrong))
        for wrong in '1"\r\nX: "', True, 1.0, -1:
            with self.subTest(wrong):
                self.assertRaisesRegex((TypeError, ValueError), "if_version", lease.delete, "key", if_version=wrong)
        self.assertRaisesRegex(TypeError, "a Put, Delete or Check, not list", lease.txn, [Put("key", "")])

    def test_wrong_runs(self) -> None:
        async def coroutine(lease, run):
            pass

        for wrong in {}, {"per": 60, "value": "a"}, {"per": 0.5}, {"per": math.inf}, {"per": 60, "zone": "Mars/Olympus"}, {"value": "a", "zone": "UTC"}:
            with self.subTest(wrong), self.assertRaises(ValueError):
                Client("node").once("a", print, **wrong)
        for value in "", "a\n", "\u00e9" * 65:
            with self.subTest(value), self.assertRaises(ValueError):
                Client("node").once("a", print, value=value)
        self.assertRaisesRegex(TypeError, "use AsyncClient", Client("node").once, "a", coroutine, per=60)

    def test_a_client_of_the_other_form(self) -> None:
        self.assertRaisesRegex(TypeError, "use AsyncLease", Lease, "a", client=AsyncClient("node"))
        self.assertRaisesRegex(TypeError, "use Lease", AsyncLease, "a", client=Client("node"))

    def test_a_name_that_is_not_in_nfc(self) -> None:
        with self.assertLogs("fencepost") as logs:
            for name in "caf\u00e9", "cafe\u0301", "cafe\u0301":
                self.assertEqual(Lease(name).name, name)
        self.assertEqual(len(logs.output), 1)
        self.assertIn("NFC", logs.output[0])

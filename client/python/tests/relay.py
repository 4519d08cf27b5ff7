"""A proxy in front of the real node that counts connections and requests, and breaks what a test tells it to."""

import contextlib
import http.client
import http.server
import socket
import ssl
import threading
import unittest
from collections.abc import Callable
from typing import Any, NamedTuple

from .servers import Server, real_node

DROP = 0, b""  # an answer: pass the request on, and close the connection in place of answering


class Seen(NamedTuple):
    connection: int  # counts from 1
    path: str
    key: str
    body: bytes


class Relay:
    def __init__(
        self, test: unittest.TestCase, answer: Callable[[Seen], tuple[int, bytes] | None] = lambda seen: None, tls: ssl.SSLContext | None = None
    ) -> None:
        self.seen: list[Seen] = []
        self.sockets: list[socket.socket] = []
        self.closed: set[int] = set()
        self.leader = ""  # the URL that its answers name
        relay = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                relay.sockets.append(self.connection)
                self.number = relay.sockets.index(self.connection) + 1
                try:
                    super().handle()
                finally:
                    relay.closed.add(self.number)

            def do_GET(self) -> None:
                seen = Seen(self.number, self.path, self.headers.get("Idempotency-Key", ""), self.rfile.read(int(self.headers.get("Content-Length", 0))))
                relay.seen.append(seen)
                scripted = answer(seen)
                status, body = self.forward(seen) if scripted in (None, DROP) else scripted
                if scripted == DROP:
                    self.close_connection = True
                    return
                self.send_response(status)
                self.send_header("Content-Type", "application/json" if status == 200 else "application/problem+json")
                self.send_header("Content-Length", str(len(body)))
                self.send_header("Fencepost-Leader", relay.leader)
                self.end_headers()
                self.wfile.write(body)

            do_POST = do_PUT = do_GET

            def forward(self, seen: Seen) -> tuple[int, bytes]:
                with contextlib.closing(http.client.HTTPConnection(real_node().removeprefix("http://"))) as node:
                    node.request(self.command, seen.path, seen.body, {name: value for name, value in self.headers.items() if name != "Host"})
                    response = node.getresponse()
                    return response.status, response.read()

            def log_message(self, *args: Any) -> None:
                pass

        server = Server(("127.0.0.1", 0), Handler)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.socket.listen(256)
        test.addCleanup(server.server_close)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        test.addCleanup(server.shutdown)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"

    def asked(self, suffix: str) -> list[Seen]:
        return [seen for seen in self.seen if seen.path.endswith(suffix)]

    def hang_up(self) -> None:
        for sock in self.sockets:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

"""Real nodes, and servers that answer what a test tells them to."""

import atexit
import base64
import contextlib
import functools
import http.server
import importlib.util
import json
import os
import pathlib
import re
import socket
import socketserver
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import unittest
import unittest.mock
import urllib.request
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

import pytest

from fencepost._devprocess import DevProcess

ROOT = pathlib.Path(__file__).resolve().parents[3]
_NEEDS_ALL_TOOLS = os.environ.get("FENCEPOST_TEST_TOOLS") == "all"  # the variable is unset while tests run


@functools.cache
def real_node() -> str:
    """The URL of a cluster of one node, which all tests share."""
    node = DevProcess()  # testing.start would also take over the environment, which the tests of the fixture check
    atexit.register(node.stop)
    return node.endpoint


def ask(path: str, **body: Any) -> Any:
    """Calls the real node without the client."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(real_node() + path, json.dumps(body).encode() if body else None, timeout=60) as response:
        return json.load(response)


def eventually(what: str, done: Callable[[], Any]) -> Any:
    end = time.monotonic() + 60
    while time.monotonic() < end:
        found = done()
        if found:
            return found
        time.sleep(0.01)
    raise AssertionError(f"not within a minute: {what}")


def reply(status: int, body: bytes, headers: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\nConnection: close\r\n{headers}\r\n".encode() + body


def key(value: bytes, headers: str = "") -> bytes:
    return reply(200, json.dumps({"version": 1, "value_base64": base64.b64encode(value).decode()}).encode(), headers)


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


class Server(http.server.ThreadingHTTPServer):
    def handle_error(self, *args: Any) -> None:
        pass  # its client has gone


class Node:
    """Answers what the test says, else that all is well, and remembers what it was asked."""

    def __init__(self, test: unittest.TestCase, answer: Callable[[str], tuple[int, str] | None] = lambda verb: None) -> None:
        self.asked: list[str] = []  # the last parts of the paths
        node = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                verb = self.path.split("/")[-1]
                node.asked.append(verb)
                well = {"token": 7, "expires_in_ms": 10_000, "released": True, "cancelled": True, "version": 8}
                status, text = answer(verb) or (200, json.dumps(well))
                self.send_response(status)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

            do_POST = do_PUT = do_GET

            def log_message(self, *args: Any) -> None:
                pass

        server = Server(("127.0.0.1", 0), Handler)
        test.addCleanup(server.server_close)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        test.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"


class Hung:
    """A node whose process is stopped: the system accepts connections, and nobody answers."""

    def __init__(self, test: unittest.TestCase) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setblocking(False)
        test.addCleanup(self.listener.close)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"

    def was_asked(self) -> bool:
        try:
            self.listener.accept()[0].close()
            return True
        except BlockingIOError:
            return False


def be_patient(test: unittest.TestCase) -> None:
    """Keeps a slow machine from causing a second attempt."""
    patch = unittest.mock.patch.multiple("fencepost._limits", ATTEMPT_SECONDS=120, CONNECT_SECONDS=120)
    patch.start()
    test.addCleanup(patch.stop)


def run_program(source: str, *arguments: str) -> str:
    """Runs a program whose client finds the real node, and returns what it prints."""
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory, "program.py")
        path.write_text(textwrap.dedent(source))
        env = {**os.environ, "FENCEPOST_ENDPOINTS": real_node(), "PYTHONPATH": str(pathlib.Path(__file__).resolve().parents[1])}
        done = subprocess.run([sys.executable, "-B", path, *arguments], env=env, text=True, capture_output=True, timeout=180, check=False)
    if done.returncode:
        raise AssertionError(f"the program ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def need(*packages: str) -> None:
    """Skips the test or module unless the packages are installed."""
    for package in packages:
        if not importlib.util.find_spec(package):
            missing(f"the package {package} is not installed: run 'pip install -r tests/requirements.txt'")


def missing(reason: str) -> NoReturn:
    """Skips the test or module. With FENCEPOST_TEST_TOOLS=all, as in CI, it fails instead."""
    if _NEEDS_ALL_TOOLS:
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason, allow_module_level=True)

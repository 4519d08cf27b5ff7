"""Tests with three real nodes, of which leaders are killed, and holders that are stopped:
python3 -m unittest, in this directory. It needs bin/fencepost ('make build')."""

from __future__ import annotations

import http.server
import json
import math
import os
import pathlib
import pickle
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import unittest.mock
from typing import Any, Callable, List, Optional, Tuple

import fencepost
from fencepost import Client, Held, Lease, LeaseLost, OutcomeUnknown, Refused, Unavailable

HERE = pathlib.Path(__file__).resolve().parent
SCRIPT = str(HERE.parent.parent / "scripts" / "cluster.sh")

# A holder that waits for a line before it writes, and then also writes without asking its lease.
HOLDER = """
import sys
from fencepost import Lease, LeaseLost, Refused
try:
    with Lease(sys.argv[1], ttl=1, wait=60) as lease:
        lease.put(lease.name, b"by the holder")
        print(lease.token, flush=True)
        sys.stdin.readline()
        try:
            lease.put(lease.name, b"late")
        except LeaseLost:
            print("put: lost", flush=True)
        try:
            lease._client._call("PUT", "/v1/kv/" + lease.name, lambda: b"late", {"Fencing-Token": str(lease.token)})
        except Refused as e:
            print("late write:", e.code, flush=True)
except LeaseLost:
    print("end of the block: lost", flush=True)
"""


# For tests in which a proxy has to be the only way to the cluster.
without_discovery = unittest.mock.patch.object(fencepost._Nodes, "_discover", lambda nodes: None)


def eventually(what: str, done: Callable[[], Any]) -> Any:
    end = time.monotonic() + 60
    while time.monotonic() < end:
        found = done()
        if found:
            return found
        time.sleep(0.01)
    raise AssertionError(f"not within a minute: {what}")


class WithCluster(unittest.TestCase):
    endpoints: List[str]
    env: dict[str, str]

    @classmethod
    def setUpClass(cls) -> None:
        temporary = tempfile.TemporaryDirectory()
        cls.addClassCleanup(temporary.cleanup)
        cls.env = {**os.environ, "FENCEPOST_DIR": temporary.name + "/cluster", "BASE_HTTP": "auto", "READY_SECONDS": "120"}
        cls.addClassCleanup(lambda: cls.cluster("stop"))
        cls.endpoints = cls.cluster("start", "3").split(",")
        cls.env["FENCEPOST_ENDPOINTS"] = os.environ["FENCEPOST_ENDPOINTS"] = ",".join(cls.endpoints)

    @classmethod
    def cluster(cls, *args: str) -> str:
        return subprocess.run([SCRIPT, *args], env=cls.env, stdout=subprocess.PIPE, check=True, text=True).stdout.strip()

    def holder(self, name: str) -> subprocess.Popen[str]:
        """A process that holds the lease."""
        process = subprocess.Popen(
            [sys.executable, "-c", HOLDER, name], cwd=HERE, env=self.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.addCleanup(process.__exit__, None, None, None)  # closes the pipes, and waits
        self.addCleanup(process.kill)
        assert process.stdout
        self.assertRegex(process.stdout.readline(), r"^\d+$")
        return process

    def test_a_stopped_holder_is_refused_when_it_goes_on(self) -> None:
        process = self.holder("stopped")
        process.send_signal(signal.SIGSTOP)
        with Lease("stopped", ttl=60, wait=60) as lease:
            lease.put("stopped", b"by the next")
            process.send_signal(signal.SIGCONT)
            out, _ = process.communicate("\n", timeout=60)
            self.assertEqual(out.splitlines(), ["put: lost", "late write: stale_token", "end of the block: lost"])
            self.assertEqual(Client().get("stopped"), b"by the next")
            lease.delete("stopped")
        self.assertIsNone(Client().get("stopped"))

    def test_the_lease_of_a_dead_holder_is_free_after_its_ttl(self) -> None:
        process = self.holder("dead")
        process.kill()
        with Lease("dead", wait=60) as lease:
            lease.check()

    @unittest.mock.patch.object(fencepost, "QUEUE_SECONDS", 0.0)  # so that those who wait have to ask again
    def test_a_killed_leader_costs_neither_lease_nor_place(self) -> None:
        with Lease("failover", ttl=30) as lease:
            with self.assertRaises(Held):
                Lease("failover").__enter__()
            order: List[str] = []
            waiters = []
            for name in ("first", "second"):
                waiters.append(threading.Thread(target=self.wait_for, args=("failover", name, order)))
                waiters[-1].start()
                eventually(name + " waits", lambda: self.queue("failover") == len(waiters))
            for _ in range(2):
                leader = self.cluster("leader")
                self.cluster("kill", leader)
                lease.put("survivor", leader.encode())
                self.assertEqual(Client().get("survivor"), leader.encode())
                self.cluster("restart", leader)
            lease.check()
            self.assertEqual(order, [])
        for waiter in waiters:
            waiter.join(60)
        self.assertEqual(order, ["first", "second"])

    def wait_for(self, lease: str, name: str, order: List[str]) -> None:
        with Lease(lease, wait=300):
            order.append(name)

    def queue(self, name: str) -> int:
        return int(json.loads(Client()._call("GET", "/v1/leases/" + name).body)["queue_length"])

    @without_discovery
    def test_a_lost_answer_is_asked_for_again(self) -> None:
        node = Proxy(self.endpoints[0])
        self.addCleanup(node.close)
        client = Client([node.url])
        node.drop = 1
        with Lease("lost-answer", ttl=60, client=client) as lease:  # and not Held, by ourselves
            node.drop = 1
            lease.put("once", b"1")
            self.assertEqual(client.get("once"), b"1")
            node.drop = 1
        self.assertEqual(node.drop, 0)
        with Lease("lost-answer"):  # it was released
            pass

    @without_discovery
    def test_a_holder_that_is_cut_off_stops_before_the_next_begins(self) -> None:
        node = Proxy(self.endpoints[0])
        self.addCleanup(node.close)
        with self.assertRaises(LeaseLost):
            with Lease("cut-off", ttl=3, client=Client([node.url])) as lease:
                node.drop = 1_000_000
                with Lease("cut-off", wait=60):
                    with self.assertRaises(LeaseLost):
                        lease.check()
                    with self.assertRaises(LeaseLost):
                        lease.put("cut-off", b"late")

    def test_the_key_of_another_lease(self) -> None:
        with Lease("owner") as owner, Lease("other") as other:
            owner.put("owned", b"")
            with self.assertRaises(Refused) as refused:
                other.put("owned", b"")
            self.assertEqual(refused.exception.code, "wrong_lease")
            other.check()

    def test_text_is_stored_as_utf8(self) -> None:
        client = Client(" , ".join(self.endpoints) + "\r\n")
        with Lease("büro/日本 ?#%2F", ttl=60, holder="Zoë 🔒", client=client) as lease:
            values: List[Any] = ["héllo €", "héllo €".encode(), bytearray("héllo €".encode()), memoryview("héllo €".encode())]
            for value in values:
                lease.put("größe", value)
                self.assertEqual(client.get("größe"), b"h\xc3\xa9llo \xe2\x82\xac")
            values = [None, 5, 1.5, True, [b"a"], {"a": 1}]
            for wrong in values:
                with self.subTest(wrong), self.assertRaisesRegex(TypeError, "must be bytes or str"):
                    lease.put("größe", wrong)
            self.assertEqual(client.get("größe"), "héllo €".encode())
            held = json.loads(client._call("GET", fencepost._path("leases", lease.name)).body)
            self.assertEqual((held["name"], held["holder"]), (lease.name, "Zoë 🔒"))

    def test_a_wrong_sub_path_is_not_a_missing_key(self) -> None:
        with self.assertRaisesRegex(Refused, "no such path"):
            Client(self.endpoints[0] + "/wrong").get("key")

    def test_a_client_can_be_passed_to_another_process(self) -> None:
        client = Client(self.endpoints[0].replace("127.0.0.1", "localhost"))
        client.get("absent")
        eventually("it knows the members", lambda: len(client._nodes.members) == 3)
        self.assertIsNone(pickle.loads(pickle.dumps(client)).get("absent"))

    @unittest.mock.patch.object(fencepost, "QUEUE_SECONDS", 0.0)
    def test_a_grant_to_an_attempt_that_is_being_replaced(self) -> None:
        """The grant goes to the old request, whose answer nobody reads."""
        holder, queued, attempts = Lease("replaced", ttl=600).__enter__(), Client._queued, []

        def release_at_the_end(client: Client, call: Any, connection: Any, until: float) -> bool:
            waits = queued(client, call, connection, until)
            attempts.append(waits)
            if len(attempts) == 2:
                holder.__exit__(None, None, None)
                self.assertTrue(connection.stream.arrives(60))
            return waits

        with unittest.mock.patch.object(Client, "_queued", release_at_the_end), Lease("replaced", ttl=600, wait=math.inf) as lease:
            self.assertEqual(attempts[:2], [True, True])
            lease.put("replaced", b"")
        with Lease("replaced"):  # no other grant is left over
            pass

    def test_a_value_that_is_too_large(self) -> None:
        with Lease("large") as lease, self.assertRaises(Refused) as refusal:
            lease.put("large", bytes(20 << 20))  # the node answers before it has read that
        self.assertEqual(refusal.exception.code, "too_large")

    def test_who_gives_up_leaves_the_queue(self) -> None:
        def interrupted(*args: Any) -> None:
            eventually("it waits", lambda: self.queue("interrupted") == 1)
            raise KeyboardInterrupt

        with Lease("interrupted"):
            with unittest.mock.patch.object(Client, "_queued", interrupted), self.assertRaises(KeyboardInterrupt):
                Lease("interrupted", wait=300).__enter__()
            self.assertEqual(self.queue("interrupted"), 0)


class Proxy:
    """Passes requests on to a node, and drops as many answers as it is told to."""

    def __init__(self, endpoint: str) -> None:
        host, port = endpoint.split("//")[1].split(":")
        self.to = (host, int(port))
        self.drop = 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.close = self.listener.close
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self.serve, args=(connection,), daemon=True).start()

    def serve(self, connection: socket.socket) -> None:
        with connection, socket.create_connection(self.to) as node:
            threading.Thread(target=self.pump, args=(connection, node), daemon=True).start()
            answer = node.recv(1 << 16)
            if self.drop > 0:
                self.drop -= 1
                connection.shutdown(socket.SHUT_RDWR)  # closing is not enough while pump reads
                return
            while answer:
                connection.sendall(answer)
                answer = node.recv(1 << 16)

    def pump(self, connection: socket.socket, node: socket.socket) -> None:
        try:
            while data := connection.recv(1 << 16):
                node.sendall(data)
            node.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # one side has gone


class Server(http.server.ThreadingHTTPServer):
    def handle_error(self, *args: Any) -> None:
        pass  # its client has gone


class Node:
    """Answers what the test says, else that all is well, and remembers what it was asked."""

    documents = {"renew": {"expires_in_ms": 10_000}, "release": {"released": True}}

    def __init__(self, test: unittest.TestCase, answer: Callable[[str], Optional[Tuple[int, str]]] = lambda verb: None) -> None:
        self.asked: List[str] = []  # the last parts of the paths
        node = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                verb = self.path.split("/")[-1]
                node.asked.append(verb)
                well = node.documents.get(verb, {"token": 7, "expires_in_ms": 10_000, "waited_ms": 0})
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
        threading.Thread(target=server.serve_forever, daemon=True).start()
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


class Waiting(unittest.TestCase):
    def test_the_next_attempt_goes_to_the_same_node(self) -> None:
        over = threading.Event()
        self.addCleanup(over.set)

        def answer(verb: str) -> None:
            if node.asked.count("acquire") < 3:
                over.wait(60)

        node, hung = Node(self, answer), Hung(self)
        with unittest.mock.patch.object(fencepost, "QUEUE_SECONDS", 0.0):
            with Lease("queue", wait=300, client=Client([node.url, hung.url])):
                self.assertFalse(hung.was_asked())

    @unittest.mock.patch.object(fencepost, "CONNECT_SECONDS", 60.0)
    @unittest.mock.patch.object(fencepost, "PROBE_SECONDS", 0.01)
    def test_a_node_that_works_is_not_left(self) -> None:
        def answer(verb: str) -> None:
            if verb == "acquire":
                eventually("it is probed", lambda: node.asked.count("livez") > 2)

        node, hung = Node(self, answer), Hung(self)
        with Lease("queue", wait=300, client=Client([node.url, hung.url])):
            self.assertFalse(hung.was_asked())
        self.assertEqual(node.asked.count("acquire"), 1)

    def test_a_node_that_hangs_is_left(self) -> None:
        client = Client([Hung(self).url, Node(self).url])

        def wait() -> None:
            with Lease("queue", wait=math.inf, client=client):
                pass

        waiter = threading.Thread(target=wait, daemon=True)
        waiter.start()
        waiter.join(60)
        self.assertFalse(waiter.is_alive())

    def test_a_wait_goes_on_that_the_cluster_has_ended(self) -> None:
        for code in "cancelled", "lease_held", "lease_lost":
            problem = json.dumps({"code": code})
            node = Node(self, lambda verb: (409, problem) if node.asked == ["acquire"] else None)
            with self.subTest(code), Lease("queue", wait=math.inf, client=Client([node.url])):
                self.assertEqual(node.asked, ["acquire", "acquire"])


class Keeping(unittest.TestCase):
    """With clocks of ours."""

    def setUp(self) -> None:
        self.monotonic = self.wall = 1000.0
        clocks = unittest.mock.patch.object(fencepost, "_clocks", lambda: (self.monotonic, self.wall))
        clocks.start()
        self.addCleanup(clocks.stop)

    def pass_time(self, seconds: float) -> None:
        self.monotonic += seconds
        self.wall += seconds

    @unittest.mock.patch.object(Lease, "_renew", lambda lease: None)
    def test_time_counts_from_before_the_request(self) -> None:
        node = Node(self, lambda verb: self.pass_time(8) if verb == "acquire" else None)
        with self.assertRaises(LeaseLost), Lease("slow", client=Client([node.url])) as lease:
            self.pass_time(0.9)
            lease.check()
            self.pass_time(0.1)  # now it is a tenth of the TTL early
            with self.assertRaises(LeaseLost):
                lease.check()

    def test_the_block_does_not_begin_if_the_lease_comes_too_late(self) -> None:
        node = Node(self, lambda verb: self.pass_time(20) if verb == "acquire" else None)
        with self.assertRaises(LeaseLost):
            Lease("late", client=Client([node.url])).__enter__()
        self.assertEqual(node.asked, ["acquire", "release"])

    @unittest.mock.patch.object(Lease, "_renew", lambda lease: None)
    def test_either_clock_ends_the_lease(self) -> None:
        for clock in "monotonic", "wall":
            node = Node(self)
            with self.subTest(clock), self.assertRaises(LeaseLost), Lease("asleep", client=Client([node.url])) as lease:
                setattr(self, clock, getattr(self, clock) + 9)
                with self.assertRaises(LeaseLost):
                    lease.check()
            self.assertEqual(node.asked, ["acquire", "release"])  # the cluster may think that it goes on

    def test_each_block_has_its_own(self) -> None:
        lease = Lease("shared", client=Client([Node(self).url]))
        with lease, self.assertRaises(RuntimeError):
            lease.__enter__()  # by another thread; this one would take that one's lease for its own
        with self.assertRaises(KeyboardInterrupt), unittest.mock.patch.object(lease, "_release", side_effect=KeyboardInterrupt), lease:
            pass
        with lease:
            lease.check()

    def test_a_lost_lease_never_comes_back(self) -> None:
        node = Node(self, lambda verb: self.pass_time(20) if verb == "renew" else None)
        with self.assertRaises(LeaseLost), Lease("late", ttl=0.3, client=Client([node.url])) as lease:
            eventually("it is renewed", lambda: "renew" in node.asked)
            lease._renewals.join(60)
            with self.assertRaises(LeaseLost):
                lease.check()

    def test_a_failed_renewal_is_soon_repeated_at_the_next_node(self) -> None:
        for failure in (401, "{}"), (429, "{}"), (200, "<html>"):
            with self.subTest(failure):
                bad, good = Node(self, lambda verb: failure if verb == "renew" else None), Node(self)
                with unittest.mock.patch.object(Lease, "_renew"):  # not in the background
                    lease = Lease("renewed", ttl=12, client=Client([bad.url, good.url])).__enter__()
                pauses: List[float] = []

                def wait(seconds: float) -> bool:
                    pauses.append(seconds)
                    return "renew" in good.asked or len(pauses) == 4

                lease._stop = unittest.mock.Mock(wait=wait)
                lease._renew()
                self.assertLess(sum(pauses[:-1]), 6)  # half of the TTL

    def test_a_release_that_finds_no_lease(self) -> None:
        node = Node(self, lambda verb: (200, '{"released": false}') if verb == "release" else None)
        with self.assertRaises(LeaseLost), Lease("taken", client=Client([node.url])):
            pass
        with self.assertRaises(KeyError), Lease("taken", client=Client([node.url])):
            raise KeyError  # which tells more

    def test_a_late_release_is_no_loss(self) -> None:
        def answer(verb: str) -> Optional[Tuple[int, str]]:
            if verb == "release":
                self.pass_time(20)  # so it has expired since the work was done
                return 200, '{"released": false}'
            return None

        with Lease("done", client=Client([Node(self, answer).url])):
            pass

    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    def test_a_fork_does_not_have_the_lease(self) -> None:
        node = Node(self)
        with Lease("forked", client=Client([node.url])) as lease:
            child = os.fork()
            if child == 0:
                try:
                    lease.__exit__(SystemExit, SystemExit(), None)
                    lease.put("key", b"")
                except LeaseLost:
                    os._exit(0)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            lease.check()
            self.assertEqual(node.asked, ["acquire"])


class WithoutNodes(unittest.TestCase):
    def test_a_refused_read_after_a_failed_one(self) -> None:
        nodes = [Node(self, lambda verb: (500, "{}")), Node(self, lambda verb: (403, "{}"))]
        with self.assertRaises(Refused):
            Client([node.url for node in nodes]).get("key")

    def test_nobody_listens(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        with unittest.mock.patch.dict(Client._call.__kwdefaults__, patience=0.1), self.assertRaises(Unavailable):
            Lease("nobody", client=Client([f"127.0.0.1:{port}"])).__enter__()

    def test_a_wrong_endpoint(self) -> None:
        with self.assertRaises(ValueError):
            Client(["ftp://127.0.0.1"])

    def test_types(self) -> None:
        mypy = shutil.which("mypy")
        if not mypy and os.environ.get("FENCEPOST_TEST_TOOLS") != "all":
            self.skipTest("needs mypy, which is not installed")
        subprocess.run([mypy or "mypy", "--cache-dir", os.devnull, "."], cwd=HERE, check=True)


if __name__ == "__main__":
    unittest.main()

"""A mirror's threads, tasks and types. The conformance suite checks its protocol."""

import asyncio
import concurrent.futures
import contextlib
import dataclasses
import json
import operator
import pickle
import queue
import threading
import unittest
import unittest.mock

from fencepost import AsyncClient, AsyncLease, Client, Lease, MirroredHolder, MirroredKey, Refused, View
from fencepost._http import socket

from .servers import Raw, be_patient, eventually, real_node, run_program


def step(index: int, **changes) -> bytes:
    return f"event: changes\ndata: {json.dumps(changes)}\nid: {index}\n\n".encode()


def put(index: int, **changes) -> bytes:
    return step(index, keys=[{"key": "k", "content_type": "", "version": index, "value_base64": ""}], **changes)


def first(index: int, cluster: str = "c") -> bytes:
    return put(index, reset=True, cluster_id=cluster)


class Scripted(Raw):
    """A node whose streams send what the test gives to `send`. None ends a stream."""

    def __init__(self, test: unittest.TestCase, *parts: bytes | None) -> None:
        self._parts: queue.Queue[bytes | None] = queue.Queue()
        test.addCleanup(self._parts.shutdown)
        self.send(*parts)
        super().__init__(test, self._stream)

    def send(self, *parts: bytes | None) -> None:
        for part in parts:
            self._parts.put(part)

    def _stream(self, head: bytes):
        yield b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
        with contextlib.suppress(queue.ShutDown):
            yield from iter(self._parts.get, None)


def threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "fencepost mirrors"]


def tasks() -> list[asyncio.Task]:
    return [task for task in asyncio.all_tasks() if task.get_name() == "fencepost mirrors"]


def is_connected(node: Raw) -> bool:
    """Reports whether the client has a descriptor for a connection to the node."""
    return any(sock.fileno() >= 0 and getattr(sock, "peer", "") == node.address for sock in list(socket._open))


def set_up(test: unittest.TestCase) -> None:
    """Makes timeouts so long that only a wake-up ends a wait, and lets is_connected find a socket's node."""
    be_patient(test)
    test.enterContext(unittest.mock.patch.multiple("fencepost._limits", PROBE_SECONDS=120, MIRROR_SILENCE_SECONDS=480))
    test.enterContext(unittest.mock.patch("fencepost._mirror.reader._CLOSE_SECONDS", 60))
    connect = socket.Socket.connect

    def noting_peer(sock, target, timeout):
        sock.peer = f"{target[0]}:{target[1]}"
        return connect(sock, target, timeout)

    test.enterContext(unittest.mock.patch.object(socket.Socket, "connect", noting_peer))


class Blocking(unittest.TestCase):
    def setUp(self):
        set_up(self)
        self.node = Scripted(self, first(5))
        self.client = self.enterContext(Client(self.node.url))

    def test_a_view_is_immutable(self):
        name = self.id()
        with Client(real_node()) as client, Lease(name, 600, holder="a", metadata={"url": "x"}, client=client) as lease:
            version = lease.put(name, b"\xff")
            view = next(client.mirror(name))
            self.assertEqual(next(client.mirror(name, kind="kv")).leases, {})
            self.assertEqual(next(client.mirror(name, kind="lease")).keys, {})
        key = MirroredKey(b"\xff", view.keys[name].content_type, version)
        self.assertEqual(view, View({name: key}, {name: (MirroredHolder("a", lease.token, {"url": "x"}),)}, view.index, True))
        for mapping in view.keys, view.leases, view.leases[name][0].metadata:
            self.assertRaises(TypeError, operator.setitem, mapping, "a", "b")
        self.assertRaises(dataclasses.FrozenInstanceError, setattr, view, "index", 0)
        self.assertEqual(pickle.loads(pickle.dumps(view)), view)

    def test_wrong_types(self):
        self.assertRaisesRegex(TypeError, "prefix", self.client.mirror, b"a")
        self.assertRaisesRegex(TypeError, "kind", self.client.mirror, "a", kind=["kv"])

    def test_a_slow_loop_gets_the_newest_view_and_then_the_refusal(self):
        with self.client.mirror() as views:
            old = next(views)
            self.node.send(put(6), put(7), b'event: refused\ndata: {"status":413,"code":"too_large"}\n\n')
            eventually("the thread has read everything", lambda: not threads())
            last = next(views)
            self.assertEqual((old.keys["k"].version, last.keys["k"].version, last.current), (5, 7, False))
            self.assertRaisesRegex(Refused, "too_large", next, views)
            self.assertEqual(list(views), [])

    def test_a_cluster_that_returns_does_not_go_back(self):
        with self.client.mirror() as views:
            next(views)
            self.node.send(first(1, "other"))
            self.assertEqual(next(views).index, 1)
            self.node.send(first(4))
            view = next(views)
            self.assertEqual((view.index, view.current), (1, False))

    def test_a_malformed_stream_is_replaced(self):
        for wrong in b"event: changes\ndata: {\nid: 6\n\n", step(6, keys=[{}]), b"id: x\n\n":
            node = Scripted(self, first(5))
            with self.subTest(wrong), Client(node.url) as client, client.mirror() as views:
                next(views)
                node.send(wrong)
                view = next(views)
                self.assertEqual((view.index, view.current), (5, False))

    def test_the_end_of_the_block_leaves_nothing(self):
        with self.client.mirror() as views:
            next(views)
            self.assertEqual((len(threads()), is_connected(self.node)), (1, True))
        self.assertEqual((threads(), is_connected(self.node)), ([], False))

    def test_closing_is_no_failure_of_the_node(self):
        failed = self.enterContext(unittest.mock.patch("fencepost._cluster.streams.Stream.blame_node"))
        with Client(real_node()) as client, client.mirror(self.id()) as views:
            next(views)
        failed.assert_not_called()

    def test_leaving_the_loop_leaves_nothing(self):
        views = self.client.mirror()
        for _ in views:
            break
        eventually("the mirror has ended", lambda: not threads() and not is_connected(self.node))

    def test_a_forgotten_mirror_leaves_nothing(self):
        next(self.client.mirror())
        eventually("the mirror has ended", lambda: not threads() and not is_connected(self.node))

    def test_closing_the_client_ends_the_loop_of_another_thread(self):
        views = self.client.mirror()
        next(views)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            rest = pool.submit(list, views)
            eventually("the other thread waits", lambda: views._reader._waiting)
            self.assertRaisesRegex(RuntimeError, "two threads", next, views)
            self.client.close()
            self.assertEqual((threads(), rest.result(60)), ([], []))

    def test_closing_ends_the_retries(self):
        node = Raw(self, lambda head: b"")
        with Client(node.url) as client, client.mirror():
            eventually("an attempt has failed", lambda: node.requests)
        self.assertEqual(threads(), [])

    def test_no_thread_can_be_started(self):
        with unittest.mock.patch("threading.Thread.start", side_effect=RuntimeError):
            self.assertRaisesRegex(RuntimeError, "can't start a thread", next, self.client.mirror())

    def test_a_child_neither_reads_nor_ends_the_mirror_of_its_parent(self):
        program = """
            import os, pickle, sys
            from fencepost import Client, Lease, _limits

            _limits.MIRROR_SILENCE_SECONDS = 480
            name, client = sys.argv[1], Client()
            with client.mirror(name, kind="kv") as views:
                next(views)
                pickle.dumps(client)
                if os.fork() == 0:
                    try:
                        next(views)
                    except RuntimeError as e:
                        print("in the child" in str(e), next(client.mirror(name)).current, flush=True)
                    sys.exit()  # through the end of the parent's block
                assert os.wait()[1] == 0
                with Lease(name, 600, client=client) as lease:
                    lease.put(name, "")
                print(name in next(views).keys)
            left_open = client.mirror(name)
            next(left_open)
        """
        self.assertEqual(run_program(program, self.id()), "True True\nTrue")


class Async(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        set_up(self)
        self.node = Scripted(self, first(5))
        self.client = await self.enterAsyncContext(AsyncClient(self.node.url))

    def assert_nothing_is_left(self):
        self.assertEqual((tasks(), is_connected(self.node)), ([], False))

    async def test_a_cancelled_read_loses_no_view(self):
        name = self.id()
        async with AsyncClient(real_node()) as client, AsyncLease(name, 600, client=client) as lease, client.mirror(name) as views:
            await anext(views)
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(anext(views), 0.01)
            await lease.put(name, "v")
            self.assertEqual((await anext(views)).keys[name].value, b"v")

    async def test_the_end_of_the_block_leaves_nothing(self):
        async with self.client.mirror() as views:
            await anext(views)
            self.assertEqual((len(tasks()), is_connected(self.node)), (1, True))
        self.assert_nothing_is_left()

    async def test_leaving_the_loop_leaves_nothing(self):
        views = self.client.mirror()
        async for _ in views:
            break
        await asyncio.wait(tasks(), timeout=60)
        self.assertEqual(tasks(), [])

    async def test_cancelling_the_loop_leaves_nothing(self):
        views = self.client.mirror()
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout:
                async for _ in views:
                    timeout.reschedule(0)
        self.assert_nothing_is_left()

    async def test_closing_the_client_ends_the_loop_of_another_task(self):
        views = self.client.mirror()
        await anext(views)
        waiting = asyncio.create_task(anext(views, None))
        await asyncio.sleep(0)
        await self.client.aclose()
        self.assert_nothing_is_left()
        self.assertIsNone(await asyncio.wait_for(waiting, 60))

    async def test_closing_ends_an_attempt_that_hangs(self):
        over = threading.Event()
        self.addCleanup(over.set)
        node = Raw(self, lambda head: over.wait() and b"")
        async with AsyncClient(node.url) as client, client.mirror():
            await asyncio.to_thread(eventually, "the request has arrived", lambda: node.requests)
        self.assertEqual((tasks(), is_connected(node)), ([], False))

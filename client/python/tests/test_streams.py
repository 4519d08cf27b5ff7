"""When watches and mirrors leave a silent node. The conformance suite checks that they move after an ordinary call."""

import contextlib
import itertools
import math
import time
import unittest
import unittest.mock

from fencepost import Client, Unavailable
from fencepost._cluster.calls import Call, Request
from fencepost._cluster.causes import Causes
from fencepost._cluster.streams import Stream
from fencepost._errors import TimedOut
from fencepost._lease.grant import Grant
from fencepost._lease.renewal import Renewal
from fencepost._runtime import clock
from fencepost._runtime.blocking import run

from .servers import Hung, Node, Raw, eventually, real_node, reply

SHORT = unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", 0.05)


class Silence(unittest.TestCase):
    def connect(self, *urls: str) -> None:
        self.nodes = self.enterContext(Client(urls))._nodes
        run(self.nodes.await_lookups())

    def first_is_silent(self) -> bool:
        return self.nodes.silent_since(self.nodes.all()[0]) > -math.inf

    def test_a_renewal_finds_a_node_silent_once_another_has_answered(self):
        self.connect(Hung(self).url, Node(self).url)
        grant = Grant(self.nodes, "job", 7, 600, clock.clocks(), 600)
        with SHORT:
            self.assertRaises(Unavailable, run, Renewal(self.nodes, [grant], True).run(None))
        self.assertFalse(self.first_is_silent())
        with unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", 100):
            run(Renewal(self.nodes, [grant], True).run(None))
        self.assertTrue(self.first_is_silent())

    def test_a_node_that_was_asked_after_the_one_that_answered_is_not_silent(self):
        self.connect(Hung(self).url, Node(self).url)
        first, second = self.nodes.all()
        self.nodes.moved_on({first: 2.0}, second, asked=1.0)
        self.assertFalse(self.first_is_silent())

    @SHORT
    def test_a_poll_finds_a_node_silent(self):
        def poll() -> bool:
            self.nodes._at = self.nodes.all()[0]
            run(self.nodes._poll())
            return self.first_is_silent()

        self.connect(Hung(self).url, real_node())
        eventually("the poll has moved on", poll)

    @SHORT
    def test_an_answer_that_needed_a_longer_timeout_proves_nothing(self):
        def slowly(head: bytes) -> bytes:
            time.sleep(0.06)
            return reply(200, b"", "Content-Type: text/event-stream\r\n")

        self.connect(Hung(self).url, Raw(self, slowly).url)
        answer = run(Call(self.nodes, Request("GET", "/v1/watch", stream=True)).run())
        answer.connection.close()
        self.assertFalse(self.first_is_silent())

    @unittest.mock.patch("fencepost._limits.PROBE_SECONDS", 0.001)
    def test_a_pause_of_the_process_is_no_silence(self):
        self.connect(Hung(self).url)
        connection = self.enterContext(contextlib.closing(self.nodes.connection(self.nodes.all()[0], 60)))
        run(connection.open())
        # The clock jumps by a minute in the middle of the first read, and later between two reads.
        times = itertools.chain([0, 0, 60, 60], itertools.repeat(120))
        with unittest.mock.patch("fencepost._cluster.streams.monotonic", lambda: next(times)):
            stream = Stream(self.nodes, connection, 7, Causes(self.nodes))
            self.assertEqual(run(stream.read()), [])
            self.assertRaises(TimedOut, run, stream.read())

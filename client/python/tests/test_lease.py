"""Waiting and the deadline, with scripted nodes."""

import json
import math
import os
import unittest
import unittest.mock

from fencepost import Client, Lease, LeaseLost
from fencepost._client.block import Block
from fencepost._lease.keeper import Keeper

from .servers import Hung, Node, eventually

patient = unittest.mock.patch.multiple("fencepost._limits", ATTEMPT_SECONDS=60, CONNECT_SECONDS=60)
without_renewals = unittest.mock.patch.object(Keeper, "add", unittest.mock.Mock())


@patient
class Waiting(unittest.TestCase):
    @unittest.mock.patch("fencepost._limits.PROBE_SECONDS", 0.01)
    def test_a_node_that_works_is_not_left(self) -> None:
        def answer(verb: str) -> None:
            if verb == "acquire":
                eventually("it is probed", lambda: node.asked.count("livez") > 2)

        node, hung = Node(self, answer), Hung(self)
        with Lease("queue", wait=300, client=Client([node.url, hung.url])):
            self.assertFalse(hung.was_asked())
        self.assertEqual(node.asked.count("acquire"), 1)

    def test_a_grant_with_little_time_left_is_renewed_at_once(self) -> None:
        def answer(verb: str) -> tuple[int, str] | None:
            return (200, '{"token": 7, "expires_in_ms": 1000000}') if verb == "acquire" else None

        node = Node(self, answer)
        with Lease("a", ttl=3600, client=Client(node.url)):  # the first third of the TTL would outlast the grant
            eventually("it is renewed", lambda: "renew" in node.asked)

    def test_a_waiter_whose_grant_has_run_out_waits_again(self) -> None:
        node = Node(self, lambda verb: (200, json.dumps({"token": 6, "expires_in_ms": 1})) if len(node.asked) == 1 else None)
        with self.assertLogs("fencepost"), Lease("a", wait=math.inf, client=Client(node.url)) as lease:
            self.assertEqual((lease.token, node.asked[:3]), (7, ["acquire", "release", "acquire"]))


@patient
class Keeping(unittest.TestCase):
    """With clocks of ours."""

    def setUp(self) -> None:
        self.monotonic = self.wall = 1000.0
        clocks = unittest.mock.patch("fencepost._runtime.clock.clocks", lambda: (self.monotonic, self.wall))
        clocks.start()
        self.addCleanup(clocks.stop)

    def pass_time(self, seconds: float) -> None:
        self.monotonic += seconds
        self.wall += seconds

    @without_renewals
    def test_time_counts_from_before_the_request(self) -> None:
        node = Node(self, lambda verb: self.pass_time(8) if verb == "acquire" else None)
        with self.assertRaises(LeaseLost), Lease("slow", client=Client([node.url])) as lease:
            self.pass_time(0.9)
            lease.check()
            self.pass_time(0.1)  # now it is a tenth of the TTL early
            with self.assertRaises(LeaseLost):
                lease.check()

    @without_renewals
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
        with self.assertRaises(KeyboardInterrupt), unittest.mock.patch.object(Block, "release", side_effect=KeyboardInterrupt), lease:
            pass
        with lease:
            lease.check()

    def test_a_lost_lease_never_comes_back(self) -> None:
        node = Node(self, lambda verb: self.pass_time(20) if verb == "renew" else None)
        with self.assertRaises(LeaseLost), Lease("late", client=Client([node.url])) as lease:
            self.pass_time(4)
            eventually("it is lost", lambda: lease._grant.ended)
            lease._grant.extend((self.monotonic, self.wall), 10)
            self.assertRaises(LeaseLost, lease.check)

    def test_a_late_release_is_no_loss(self) -> None:
        def answer(verb: str) -> tuple[int, str] | None:
            if verb == "release":
                self.pass_time(20)  # so it has expired since the work was done
                return 200, '{"released": false}'
            return None

        with Lease("done", client=Client([Node(self, answer).url])):
            pass

    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    @without_renewals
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

    def test_a_failed_renewal_is_repeated_at_the_next_node_at_once(self) -> None:
        for failure in (401, "{}"), (429, "{}"), (200, "<html>"):
            bad, good = Node(self, lambda verb, failure=failure: failure if verb == "renew" else None), Node(self)
            with self.subTest(failure), Lease("renewed", client=Client([bad.url, good.url])):
                self.pass_time(4)
                eventually("it is renewed, although no more time passes", lambda good=good: "renew" in good.asked)
                self.assertEqual(bad.asked.count("renew"), 1)

    def test_a_machine_that_wakes_renews_at_once(self) -> None:
        def answer(verb: str) -> tuple[int, str]:
            return 200, '{"token": 7, "expires_in_ms": 6000000, "released": true}'

        node = Node(self, answer)
        with Lease("asleep", ttl=6000, client=Client(node.url)) as lease:
            self.wall += 4000
            eventually("it is renewed", lambda: lease._grant.left() > 5000)

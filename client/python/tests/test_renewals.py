"""Batches of renewals, probes, and clocks that a program disturbs."""

import asyncio
import contextlib
import json
import math
import threading
import time
import unittest
import unittest.mock

from fencepost import AsyncClient, AsyncLease, Client, Lease, LeaseLost, _limits
from fencepost._errors import TimedOut
from fencepost._lease.keeper import Keeper
from fencepost._runtime.blocking import run

from .relay import Relay
from .servers import ask, be_patient, eventually, need, run_program

TTL = 6000


class Batches(unittest.TestCase):
    def setUp(self):
        be_patient(self)
        self.slept = 0
        clock = unittest.mock.patch("fencepost._runtime.clock.wall", lambda: time.time() + self.slept)
        clock.start()
        self.addCleanup(clock.stop)

    @contextlib.contextmanager
    def leases(self, relay, count):
        client = Client(relay.url)
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(Lease(f"{self.id()}/{i}", ttl=TTL, client=client)) for i in range(count)]

    def await_renewal(self, leases):
        self.slept += TTL / 2
        eventually("they are renewed", lambda: all(lease._grant.left() > TTL * 0.8 for lease in leases))

    def test_one_request_renews_all(self):
        relay = Relay(self)
        with self.leases(relay, 20) as leases:
            self.await_renewal(leases)
        self.assertEqual([seen.path for seen in relay.asked("/renew")], ["/v1/renew"])

    @unittest.mock.patch("fencepost._lease.keeper._MAX_BATCH", 4)
    def test_a_batch_has_a_limit(self):
        relay = Relay(self)
        with self.leases(relay, 10) as leases:
            self.await_renewal(leases)
        self.assertEqual(sorted(len(json.loads(seen.body)["leases"]) for seen in relay.asked("/renew")), [2, 4, 4])

    def test_only_the_lease_that_has_ended_is_lost(self):
        with self.assertLogs("fencepost") as logs, self.assertRaises(LeaseLost), self.leases(Relay(self), 3) as (ended, *others):
            ask(f"/v1/leases/{ended.name}/release", token=ended.token)
            self.await_renewal(others)
            eventually("the loss is logged, although nobody checks", lambda: logs.output)
        self.assertEqual(len(logs.output), 1)
        self.assertIn(f"lease lost: {ended.name} (token {ended.token}): lease_lost", logs.output[0])

    def test_a_lease_without_permission_costs_no_other(self):
        def answer(seen):
            if seen.path == "/v1/whoami":
                return 200, json.dumps({"acquire": [f"{self.id()}/{i}" for i in (1, 2)]}).encode()
            if seen.path.endswith("/0/renew") or seen.path == "/v1/renew" and b'/0"' in seen.body:
                return 403, b'{"code":"forbidden"}'
            return None

        with self.leases(Relay(self, answer), 3) as leases:
            self.await_renewal(leases[1:])

    def hang(self):
        """Returns a function that blocks until the test has ended."""
        ended = threading.Event()
        self.addCleanup(ended.set)
        return ended.wait

    def test_renewals_go_on_while_the_question_for_permissions_hangs(self):
        hang = self.hang()

        def answer(seen):
            if seen.path == "/v1/whoami":
                hang()
            if seen.path == "/v1/renew" and len(relay.asked("/v1/renew")) == 1:
                return 403, b'{"code":"forbidden"}'
            return None

        relay = Relay(self, answer)
        with self.leases(relay, 2) as leases:
            self.await_renewal(leases)
            eventually("it asks for its permissions", lambda: relay.asked("/v1/whoami"))

    def test_the_question_for_permissions_gets_a_sixth_of_the_ttl(self):
        relay = Relay(self)
        nodes = Client(relay.url)._nodes
        with (
            self.leases(relay, 2) as leases,
            unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", TTL),
            unittest.mock.patch("fencepost._cluster.calls.Hedge.first_answer", side_effect=TimedOut("timed out")) as first_answer,
        ):
            run(Keeper(nodes, nodes.driver)._find_denied([lease._grant for lease in leases]))
        self.assertIn(TTL / 6, [call.args[1] for call in first_answer.call_args_list])

    def test_without_threads_a_renewal_that_hangs_does_not_hold_up_the_next(self):
        hang = self.hang()

        def answer(seen):
            if seen.path.endswith("/renew") and len(relay.asked("/renew")) == 1:
                hang()

        relay = Relay(self, answer)
        with (
            self.leases(relay, 1),
            unittest.mock.patch("fencepost._runtime.blocking._Thread.start", side_effect=RuntimeError("can't start new thread")),
            unittest.mock.patch.multiple("fencepost._limits", MAX_OPEN_RENEWALS=TTL),
            unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", 0.2),
        ):
            self.slept += TTL / 2
            eventually("a second attempt is sent", lambda: len(relay.asked("/renew")) > 1)

    def test_a_proxy_that_refuses_batches(self):
        for status in 403, 404, 413:
            relay = Relay(self, lambda seen, status=status: (status, b"no") if seen.path == "/v1/renew" else None)
            with self.subTest(status), self.leases(relay, 4) as leases:
                self.await_renewal(leases)
                self.assertTrue(relay.asked("/v1/renew"))


class Disturbed(unittest.TestCase):
    def test_waiters_share_their_probes(self):
        be_patient(self)
        relay = Relay(self)

        async def wait(client):
            async with AsyncLease(self.id(), ttl=TTL, wait=math.inf, client=client):
                pass

        async def main():
            client = AsyncClient(relay.url)
            waiters = asyncio.gather(*(wait(client) for _ in range(20)))
            began = time.monotonic()
            await asyncio.to_thread(eventually, "it probes", lambda: len(relay.asked("/livez")) >= 3)
            self.assertLessEqual(len(relay.asked("/livez")), 1 + (time.monotonic() - began) / (0.9 * _limits.PROBE_SECONDS))
            await asyncio.to_thread(ask, f"/v1/leases/{self.id()}/release", token=token)
            await waiters

        token = ask(f"/v1/leases/{self.id()}/acquire", holder="other", ttl_ms=600_000)["token"]
        asyncio.run(main())

    @unittest.mock.patch.multiple("fencepost._limits", ATTEMPT_SECONDS=120, CONNECT_SECONDS=0.05)
    def test_a_late_event_loop_blames_no_node(self):
        relay, other = Relay(self), Relay(self)

        async def main():
            read = asyncio.create_task(AsyncClient([relay.url, other.url], patience=0).get("absent"))
            while not read.done():
                time.sleep(0.1)  # noqa: ASYNC251 - this is the fault
                await asyncio.sleep(0)
            read.result()

        asyncio.run(main())
        self.assertEqual((len(relay.seen), other.sockets), (1, []))

    def test_a_burst_of_requests_is_spread_over_iterations_of_the_loop(self):
        be_patient(self)
        relay = Relay(self)

        async def main():
            client = AsyncClient(relay.url)
            reads = asyncio.gather(*(client.get("absent") for _ in range(30)))
            with unittest.mock.patch.object(client._nodes, "connection", wraps=client._nodes.connection) as connection:
                await asyncio.sleep(0)
            self.assertEqual(connection.call_count, 8)
            self.assertEqual(await reads, [None] * 30)

        asyncio.run(main())

    def test_freezegun_stops_no_wait_and_ends_no_lease(self):
        need("freezegun")
        program = """
            import asyncio, sys, freezegun
            from fencepost import AsyncLease, Held, Lease

            async def wait():
                async with AsyncLease(sys.argv[1], wait=0.2):
                    pass

            with Lease(sys.argv[1], ttl=600), freezegun.freeze_time("2100-01-01") as frozen:
                frozen.tick(86400)
                for attempt in Lease(sys.argv[1], wait=0.2).__enter__, lambda: asyncio.run(wait()):
                    try:
                        attempt()
                    except Held:
                        print("held")
        """
        self.assertEqual(run_program(program, self.id()), "held\nheld")

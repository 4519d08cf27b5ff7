"""Kept connections, and the choice of the node."""

import asyncio
import concurrent.futures
import os
import threading
import unittest
import unittest.mock

from fencepost import AsyncClient, Client, Lease, OutcomeUnknown, Refused
from fencepost._runtime.clock import after, clocks
from fencepost._runtime.descriptors import is_scarce

from .relay import DROP, Relay
from .servers import Raw, be_patient, eventually, key, run_program


class Kept(unittest.TestCase):
    def setUp(self):
        be_patient(self)
        idle = unittest.mock.patch("fencepost._http.pool._IDLE_SECONDS", 3600, create=True)
        idle.start()
        self.addCleanup(idle.stop)

    def test_leases_without_a_client_share_one_connection(self):
        relay = Relay(self)
        with unittest.mock.patch.dict(os.environ, FENCEPOST_ENDPOINTS=relay.url):
            for _ in range(5):
                with Lease(self.id(), ttl=3600) as lease:
                    lease.put(self.id(), "")
        self.assertEqual((len(relay.seen), len(relay.sockets)), (15, 1))

    def test_many_clients_keep_few_connections(self):
        relay = Relay(self)
        clients = [Client(relay.url) for _ in range(20)]
        for client in clients:
            client.get("absent")
        eventually("all but the last eight are closed", lambda: len(relay.closed) == 12)

    def burst(self, threads):
        """A relay that answers so many reads only when all have arrived, and a function that sends them."""
        arrived = threading.Barrier(threads)

        def answer(seen):
            if seen.path.endswith("/together"):
                arrived.wait(120)

        relay = Relay(self, answer)
        client = Client(relay.url)
        self.addCleanup(client.close)
        pool = client._nodes._pool.get()
        put, alone = pool.put, threading.Lock()

        def put_alone(*connection):  # two threads may both take the last place, and the tests count exactly
            with alone:
                put(*connection)

        pool.put = put_alone

        def send():
            with concurrent.futures.ThreadPoolExecutor(threads) as pool:
                list(pool.map(client.get, ["together"] * threads))

        return relay, client, send

    @unittest.mock.patch("fencepost._http.pool.is_scarce", lambda descriptor: False)
    def test_many_threads_keep_their_connections_up_to_a_limit(self):
        relay, _, send = self.burst(70)
        send()
        send()
        self.assertEqual(len(relay.sockets), 70 + 6)

    @unittest.mock.patch("fencepost._runtime.descriptors.getrlimit", lambda kind: (10_000, 10_000))
    def test_descriptors_are_scarce_from_a_quarter_of_the_limit(self):
        self.assertEqual((is_scarce(2499), is_scarce(2500)), (False, True))

    @unittest.mock.patch("fencepost._http.pool.is_scarce", lambda descriptor: True)
    def test_a_process_with_few_descriptors_keeps_fewer_connections(self):
        relay, _, send = self.burst(20)
        send()
        send()
        self.assertEqual(len(relay.sockets), 20 + 4)

    def test_the_connections_of_a_burst_expire_while_one_stays_in_use(self):
        relay, client, send = self.burst(5)
        send()
        pool = client._nodes._pool.get()
        for idle in pool._all()[:4]:
            pool._idle[idle.socket] = idle._replace(since=after(clocks(), -3600))
        client.get("absent")
        eventually("the four older ones are closed", lambda: len(relay.closed) == 4)
        self.assertEqual(len(relay.sockets), 5)

    def test_a_connection_outlives_its_event_loop(self):
        relay = Relay(self)
        client = AsyncClient(relay.url)
        for _ in range(3):
            asyncio.run(client.get("absent"))
        self.assertEqual(len(relay.sockets), 1)
        asyncio.run(client.aclose())
        eventually("it is closed", lambda: relay.closed)

    def test_a_connection_that_was_closed_while_idle_leaves_no_doubt(self):
        relay = Relay(self, lambda seen: (403, b'{"code":"forbidden"}') if "/kv/" in seen.path else None)
        with Lease(self.id(), ttl=3600, client=Client(relay.url, patience=0)) as lease:
            relay.hang_up()
            eventually("it is closed", lambda: relay.closed)
            self.assertRaisesRegex(Refused, "forbidden", lease.put, "key", "")

    def test_a_write_whose_connection_closes_is_repeated_under_its_key_and_applied_once(self):
        relay = Relay(self, lambda seen: DROP if "/kv/" in seen.path and seen.connection == 1 else None)
        other = Relay(self)
        with Lease(self.id(), ttl=3600, client=Client([relay.url, other.url], patience=0)) as lease:
            lease.put(self.id(), "", if_version=0)
        first, second = relay.asked("/kv/" + self.id())
        self.assertEqual((first.key, other.seen), (second.key, []))

    def test_a_refusal_of_the_repeat_leaves_the_write_unknown(self):
        relay = Relay(self, lambda seen: None if "/kv/" not in seen.path else DROP if seen.connection == 1 else (403, b'{"code":"forbidden"}'))
        with Lease(self.id(), ttl=3600, client=Client(relay.url, patience=0)) as lease:
            self.assertRaises(OutcomeUnknown, lease.put, self.id(), "")

    def test_an_answer_too_many_is_not_taken_for_the_next(self):
        def answer(request):
            return (key(b"asked for") + key(b"surplus")).replace(b"Connection: close\r\n", b"")

        client = Client(Raw(self, answer).url)
        self.assertEqual([client.get("key") for _ in range(2)], [b"asked for"] * 2)

    def test_the_client_goes_to_the_leader_if_it_was_given_its_address(self):
        follower, leader = Relay(self), Relay(self)
        follower.leader = leader.leader = leader.url
        for client in Client([follower.url, leader.url]), Client(follower.url):
            for _ in range(3):
                client.get("absent")
        self.assertEqual((len(follower.seen), len(leader.seen)), (1 + 3, 2))

    @unittest.mock.patch("fencepost._cluster.nodes._RETURN_SECONDS", 3600, create=True)
    def test_a_leader_that_fails_is_left_alone(self):
        follower, leader = Relay(self), Relay(self, lambda seen: DROP)
        follower.leader = leader.url
        client = Client([follower.url, leader.url])
        for _ in range(5):
            client.get("absent")
        self.assertEqual(len(leader.seen), 1)

    def test_waiters_leave_descriptors_and_holders_need_none(self):
        program = """
            import asyncio, math, os, resource, sys
            from fencepost import AsyncClient, AsyncLease, _limits

            async def wait(name):
                async with AsyncLease(name, ttl=3600, wait=math.inf):
                    pass

            async def main(name):
                client = AsyncClient()
                async with AsyncLease(name, ttl=3600):
                    async with AsyncLease(name + "/other", ttl=3600, client=client):
                        waiters = [asyncio.create_task(wait(name)) for _ in range(80)]
                        while (await client.read_lease(name)).queue_length < 20:
                            await asyncio.sleep(0.05)
                        await wait(name + "/free")
                        files = []
                        while len(files) < 64:
                            try:
                                files.append(os.open(os.devnull, os.O_RDONLY))
                            except OSError:
                                break
                    for file in files:
                        os.close(file)
                    print((await client.read_lease(name + "/other")).held)
                await asyncio.gather(*waiters)

            _limits.ATTEMPT_SECONDS = _limits.CONNECT_SECONDS = _limits.QUEUE_SECONDS = 120
            resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
            asyncio.run(main(sys.argv[1]))
        """
        self.assertEqual(run_program(program, self.id()), "False")

"""Which connections outlive a failure, and when the client opens new ones."""

import asyncio
import pathlib
import pkgutil
import shutil
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import unittest
import unittest.mock
from collections.abc import Callable

from fencepost import AsyncClient, Client, Lease, Unavailable
from fencepost._cluster.pacing import Pacing
from fencepost._http.pooled import Chore
from fencepost._runtime.blocking import run
from fencepost._runtime.descriptors import Priority, close_spares, refill_spares

from .relay import Relay, Seen
from .servers import be_patient, eventually, missing

TTL = 6000


class Case(unittest.TestCase):
    def setUp(self) -> None:
        be_patient(self)
        self.over = threading.Event()
        self.addCleanup(self.over.set)

    def certificate(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Returns the contexts of a server and of its client."""
        if not shutil.which("openssl"):
            missing("openssl is not installed")
        with tempfile.TemporaryDirectory() as directory:
            cert, key = pathlib.Path(directory, "cert"), pathlib.Path(directory, "key")
            options = "-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
            subprocess.run(["openssl", "req", *options.split(), "-out", cert, "-keyout", key], check=True, capture_output=True)
            server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            server.load_cert_chain(cert, key)
            client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            client.load_verify_locations(cert)
        return server, client

    def connect_to_all(self, client: Client) -> None:
        nodes = client._nodes
        for address in nodes.all():
            Chore(nodes.driver, address, nodes.credentials.tls, nodes._pool.get()).warm(lambda address: None)
        eventually("it is connected to all", lambda: nodes._pool.get().addresses() == set(nodes.all()))


class Failures(Case):
    def test_an_error_answer_closes_no_connection_while_another_node_is_usable(self) -> None:
        def answer(seen: Seen) -> tuple[int, bytes] | None:
            return (503, b'{"code":"no_leader"}') if sum(len(relay.asked("/absent")) for relay in relays) < 5 else None

        relays = [Relay(self, answer) for _ in range(2)]
        Client([relay.url for relay in relays]).get("absent")
        self.assertEqual([len(relay.sockets) for relay in relays], [1, 1])

    def test_a_connected_spare_takes_over_from_a_node_that_has_restarted(self) -> None:
        server, tls = self.certificate()
        first, second = Relay(self, tls=server), Relay(self, tls=server)
        client = Client([first.url, second.url], tls=tls)
        self.connect_to_all(client)
        client.get("absent")
        first.hang_up()
        eventually("it is closed", lambda: first.closed)
        client.get("absent")
        self.assertEqual((len(first.sockets), len(second.sockets), len(second.asked("/absent"))), (1, 1, 1))

    def test_a_spare_is_closed_once_the_program_needs_the_descriptors(self) -> None:
        server, tls = self.certificate()
        used = Relay(self, tls=server)
        spare = Relay(self, tls=server)
        client = Client([used.url, spare.url], tls=tls)
        self.connect_to_all(client)
        nodes = client._nodes
        with unittest.mock.patch("fencepost._cluster.nodes.part_used", return_value=0.8):
            nodes._warm(nodes.all()[0], None)
        self.assertEqual(nodes._pool.get().addresses(), {nodes.all()[0]})

    def test_looking_at_the_descriptors_calls_nothing_that_a_program_has_patched(self) -> None:
        server, tls = self.certificate()
        client = Client([Relay(self, tls=server).url for _ in range(2)], tls=tls)
        for name in "builtins.open", "io.open", "io.FileIO", "os.open", "resource.getrlimit":
            with self.subTest(name), unittest.mock.patch(name, wraps=pkgutil.resolve_name(name)) as patched:
                close_spares()
                refill_spares()
                client._nodes._warm(client._nodes.all()[0], None)
                patched.assert_not_called()

    def test_a_hint_costs_a_renewal_no_handshake(self) -> None:
        server, tls = self.certificate()
        urls = [Relay(self, tls=server).url for _ in range(2)]
        client = Client(urls, tls=tls)
        follower, leader = client._nodes.all()
        hint = unittest.mock.Mock(headers={"fencepost-leader": urls[1]})
        client._nodes.answered(follower, hint, background=True)
        self.assertEqual(client._nodes.pick(), follower)
        self.connect_to_all(client)
        client._nodes.answered(follower, hint, background=True)
        self.assertEqual(client._nodes.pick(), leader)

    def test_a_slow_handshake_serves_the_next_attempt(self) -> None:
        server, tls = self.certificate()
        go_on = threading.Event()
        self.addCleanup(go_on.set)

        def delay(*hello: object) -> None:
            go_on.wait()

        server.sni_callback = delay
        relay = Relay(self, tls=server)

        async def get(client: Client | AsyncClient) -> None:
            await (client.get("absent") if isinstance(client, AsyncClient) else asyncio.to_thread(client.get, "absent"))

        async def check(client: Client | AsyncClient) -> None:
            go_on.clear()
            with (
                unittest.mock.patch.object(socket.socket, "getpeername"),  # so only the handshake can time out
                unittest.mock.patch("fencepost._limits.CONNECT_SECONDS", 0.05),
                self.assertRaisesRegex(Unavailable, "timed out"),
            ):
                await get(client)
            go_on.set()
            await asyncio.to_thread(eventually, "the handshake is done", client._nodes._pool.get().addresses)
            await get(client)

        with unittest.mock.patch("fencepost._http.pooled._CHORE_SECONDS", 120):
            for kind in Client, AsyncClient:
                asyncio.run(check(kind(relay.url, tls=tls, patience=0)))
        self.assertEqual(len(relay.sockets), 2)

    def test_an_overtaken_renewal_stays_open_until_the_next_is_answered(self) -> None:
        def answer(seen: Seen) -> None:
            if seen.path.endswith("/renew") and len(relay.asked("/renew")) == 1:
                self.over.wait()

        def renew() -> None:
            before = lease._grant.renewed
            lease._grant.due = 0.0, 0.0
            eventually("it is renewed", lambda: lease._grant.renewed > before)

        def is_open() -> bool:
            sock = relay.sockets[relay.asked("/renew")[0].connection - 1]
            try:
                return sock.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT) != b""
            except BlockingIOError:
                return True

        relay = Relay(self, answer)
        with Lease(self.id(), ttl=TTL, client=Client(relay.url)) as lease:
            seconds = iter([0.05])
            with (
                unittest.mock.patch("fencepost._lease.renewal.attempt_seconds", lambda grants: next(seconds, 120)),
                unittest.mock.patch("fencepost._limits.MAX_OPEN_RENEWALS", TTL),
            ):
                renew()
                time.sleep(0.3)  # for a wrong close
                self.assertTrue(is_open())
                renew()
                eventually("it is closed", lambda: not is_open())


class Silence(Case):
    """The second of four nodes is silent."""

    def setUp(self) -> None:
        super().setUp()
        self.may_answer = threading.Event()
        self.may_answer.set()
        self.addCleanup(self.may_answer.set)

        def answer(seen: Seen) -> None:
            self.may_answer.wait()

        self.relays = [Relay(self, answer) for _ in range(4)]
        client = Client([relay.url for relay in self.relays])
        self.connect_to_all(client)
        self.nodes = client._nodes
        self.pool = self.nodes._pool.get()
        self.addresses = self.nodes.all()
        self.connection = self.nodes.connection(self.addresses[1], 120)
        run(self.connection.open())
        self.addCleanup(self.connection.close)

    def attempt(self) -> list[Callable[[], None]]:
        """Returns what an attempt does at half its time, and when it is overdue."""
        return [notify for notify, _ in self.connection.timeout(120)._stages]

    def checks(self) -> list[int]:
        eventually("the pings have ended", lambda: not any(chore.running() for chore in self.pool._chores.values()))
        return [len(relay.seen) - 1 for relay in self.relays]

    def test_an_answered_check_of_the_next_node_counts_for_four_timeouts(self) -> None:
        for age, checks in (0, 1), (3 * 120, 1), (120, 1), (0, 2):
            halfway, overdue = self.attempt()
            halfway()
            self.assertEqual(self.checks(), [0, 0, checks, 0])
            overdue()
            self.assertEqual(len(self.pool.addresses()), 3)
            self.pool.checked_at -= age

    def test_an_unanswered_check_is_the_only_one_and_all_connections_are_closed(self) -> None:
        self.may_answer.clear()
        halfway, overdue = self.attempt()
        halfway()
        eventually("the ping arrives", lambda: len(self.relays[2].seen) == 2)
        self.attempt()[0]()
        overdue()
        self.assertEqual(self.pool.addresses(), set())
        self.may_answer.set()
        self.assertEqual(self.checks(), [0, 0, 1, 0])

    def test_an_answer_from_before_the_check_keeps_no_connection(self) -> None:
        _, overdue = self.attempt()
        Chore(self.nodes.driver, self.addresses[0], None, self.pool).warm(lambda address: None)
        self.checks()
        overdue()
        self.assertEqual(self.pool.addresses(), set())

    def test_a_check_that_is_answered_after_its_call_does_not_count_for_the_next(self) -> None:
        self.may_answer.clear()
        self.attempt()[0]()
        self.pool.forget_check()
        self.may_answer.set()
        self.assertEqual(self.checks(), [0, 0, 1, 0])
        self.attempt()[1]()
        self.assertEqual(self.pool.addresses(), set())


class Sharing(Case):
    def test_others_get_a_holders_connection_only_while_it_can_be_replaced(self) -> None:
        relay = Relay(self)
        client = Client(relay.url)
        with Lease(self.id(), ttl=TTL, client=client):
            pass
        with unittest.mock.patch("fencepost._http.pool.has_spares", return_value=False):
            client.get("absent")
        self.assertEqual([seen.connection for seen in relay.seen], [1, 1, 2])

    def test_a_waiter_leaves_the_last_connection(self) -> None:
        client = Client(Relay(self).url)
        client.get("absent")
        self.assertFalse(client._nodes.connection(client._nodes.pick(), 120, Priority.WAITER).reuse())

    def test_a_ping_uses_no_connection_from_before_a_change_of_the_tls_files(self) -> None:
        server, tls = self.certificate()
        relay = Relay(self, tls=server)
        client = Client(relay.url, tls=tls)
        client.get("absent")
        nodes = client._nodes
        self.assertFalse(Chore(nodes.driver, nodes.pick(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), nodes._pool.get()).reuse())
        eventually("it is closed", lambda: relay.closed)

    def test_a_poll_waits_for_a_busy_connection(self) -> None:
        relay = Relay(self)
        nodes = Client(relay.url)._nodes
        busy = nodes.connection(nodes.pick(), 120, Priority.HOLDER)
        run(busy.open())

        async def sleep(seconds: float) -> None:
            busy.close()

        with unittest.mock.patch.object(nodes.driver, "sleep", sleep):
            run(nodes._discover())
        self.assertEqual((len(relay.seen), len(relay.sockets)), (1, 1))


class Pace(unittest.TestCase):
    def setUp(self) -> None:
        self.now = 0.0
        clock = unittest.mock.patch("fencepost._cluster.pacing.monotonic", lambda: self.now)
        clock.start()
        self.addCleanup(clock.stop)
        self.pacing = Pacing()
        self.connected: set[str] = set()
        self.down = ""

    def pings(self, seconds: int, took: float = 0.01, holding: bool = True) -> str:
        """Polls node a once a second, and returns the nodes that were pinged."""
        pinged = ""
        for _ in range(seconds):
            if holding:
                self.pacing.keep_warm()
            spare = self.pacing.next_to_warm("a", took, "bcdefg", self.connected.__contains__) or ""
            if spare and spare not in self.down:
                self.connected.add(spare)
                self.pacing.ping_answered(spare)
            pinged += spare
            self.now += 1
        return pinged

    def test_a_holder_warms_four_nodes_one_by_one(self) -> None:
        self.assertEqual([self.pings(1) for _ in range(6)], ["", "b", "c", "d", "e", ""])
        self.assertEqual(self.pings(10), "")
        self.assertEqual(set(self.pings(40)), set("bcde"))

    def test_nothing_is_warmed_without_a_lease_or_while_polls_are_slow(self) -> None:
        self.assertEqual(self.pings(60, holding=False) + self.pings(60, took=0.12), "")
        self.assertEqual(self.pings(1, took=0.1), "b")

    def test_a_spare_without_a_connection_is_due_at_once_until_three_pings_have_failed(self) -> None:
        self.assertEqual(self.pings(5), "bcde")
        self.connected.remove("c")
        self.assertEqual(self.pings(2), "c")
        self.connected.remove("c")
        self.down = "c"
        self.assertEqual(self.pings(5), "ccc")

    def test_polls_give_way_to_slow_renewals(self) -> None:
        self.assertEqual(self.pacing.min_poll_pause(), 0)
        self.pacing.renewal_seconds = 0.25
        self.assertEqual(self.pacing.min_poll_pause(), 20)

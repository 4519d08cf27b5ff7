"""Behind a TCP load balancer, only a new connection reaches another node."""

import asyncio
import socket
import unittest

from fencepost import AsyncClient, Client, Lease

from .relay import Relay
from .servers import be_patient, eventually


class Balancer(unittest.TestCase):
    def setUp(self) -> None:
        be_patient(self)

    def balancer(self, suffix: str, status: int = 503) -> Relay:
        """The first connection that asks for such a path leads to a node that keeps refusing it."""

        def is_refused(path: str, connection: int) -> bool:
            return path.endswith(suffix) and connection == relay.asked(suffix)[0].connection

        relay = Relay(self, lambda seen: (status, b'{"code":"no_leader"}') if is_refused(seen.path, seen.connection) else None)
        return relay

    def test_a_call_leaves_a_failing_node(self) -> None:
        for status in 503, 504:
            blocking, awaited = self.balancer("/absent", status), self.balancer("/absent", status)
            Client(blocking.url).get("absent")
            asyncio.run(AsyncClient(awaited.url).get("absent"))
            for relay in blocking, awaited:
                self.assertEqual([seen.connection for seen in relay.seen], [1, 2])

    def test_a_call_leaves_a_failing_node_while_the_other_endpoint_is_down(self) -> None:
        relay = self.balancer("/absent")
        with socket.socket() as down:
            down.bind(("127.0.0.1", 0))
            Client([relay.url, f"http://127.0.0.1:{down.getsockname()[1]}"], patience=60).get("absent")
        self.assertEqual(relay.seen[-1].connection, 2)

    def test_a_renewal_leaves_a_failing_node(self) -> None:
        relay = self.balancer("/renew")
        with Lease(self.id(), ttl=6000, client=Client(relay.url)) as lease:
            lease._grant.due = 0.0, 0.0
            eventually("it tries again", lambda: len(relay.asked("/renew")) >= 2)
            first, second = relay.asked("/renew")[:2]
            self.assertNotEqual(first.connection, second.connection)

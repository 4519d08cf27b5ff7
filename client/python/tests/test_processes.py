"""os.fork and multiprocessing."""

import pickle
import ssl
import unittest

from fencepost import Client

from .relay import Relay
from .servers import ask, run_program


class Processes(unittest.TestCase):
    def test_a_child_has_its_own_leases_and_only_the_token_of_its_parent(self):
        program = """
            import multiprocessing, os, sys
            from fencepost import Client, Hooks, Lease, LeaseLost, _hooks

            _hooks._EXIT_SECONDS = 120

            def released(lease):
                print("released", flush=True)

            def child(client, parents, own):
                try:
                    parents.check()
                except LeaseLost as e:
                    print(parents.token > 0 and "not by its child" in str(e), flush=True)
                with own:
                    print(client.read_lease(own.name).holder.endswith(f"/{os.getpid()}"), flush=True)

            if __name__ == "__main__":
                name, client = sys.argv[1], Client()
                with Lease(name, ttl=600, client=client) as lease:
                    own = Lease(name + "/child", ttl=600, client=client, hooks=Hooks(released=released))
                    process = multiprocessing.get_context(sys.argv[2]).Process(target=child, args=(client, lease, own))
                    process.start()
                    process.join()
                    lease.put(name, "still held")
        """
        for method in "fork", "spawn":
            with self.subTest(method):
                self.assertEqual(run_program(program, self.id(), method), "True\nTrue\nreleased")

    def test_a_child_uses_no_connection_of_its_parent_and_renews_its_own_lease(self):
        program = """
            import os, sys, time
            import fencepost
            from fencepost import Client, Lease, _limits

            _limits.ATTEMPT_SECONDS = _limits.CONNECT_SECONDS = 120
            name, client = sys.argv[1], Client(sys.argv[2])
            with Lease(name + "/parent", ttl=6000, client=client) as lease:
                if os.fork() == 0:
                    with Lease(name + "/child", ttl=6000, client=client) as own:
                        fencepost._runtime.clock.wall = lambda: time.time() + 3000
                        while own._grant.left() < 5000:
                            time.sleep(0.01)
                    sys.exit()  # through the end of the parent's block
                assert os.wait()[1] == 0
                lease.put(name + "/parent/key", "")
        """
        relay = Relay(self)
        run_program(program, self.id(), relay.url)
        parent, child = ({seen.connection for seen in relay.seen if who in seen.path} for who in ("/parent", "/child"))
        self.assertEqual(parent & child, set())
        self.assertEqual([seen.path for seen in relay.asked("/renew")], [f"/v1/leases/{self.id()}/child/renew"])
        self.assertEqual(len(relay.asked("/parent/release")), 1)

    def test_a_child_does_not_keep_its_dead_parent_in_a_queue(self):
        program = """
            import math, os, sys, threading, time
            from fencepost import Client, Lease, _limits

            _limits.ATTEMPT_SECONDS = _limits.CONNECT_SECONDS = _limits.QUEUE_SECONDS = 120
            name, client = sys.argv[1], Client()
            threading.Thread(target=Lease(name, wait=math.inf, client=client).__enter__, daemon=True).start()
            while not client.read_lease(name).queue_length:
                time.sleep(0.01)
            if os.fork() == 0:
                end = time.monotonic() + 100
                while client.read_lease(name).queue_length and time.monotonic() < end:
                    time.sleep(0.1)
                print(client.read_lease(name).queue_length, flush=True)
            os._exit(0)
        """
        ask(f"/v1/leases/{self.id()}/acquire", holder="other", ttl_ms=600_000)
        self.assertEqual(run_program(program, self.id()), "0")

    def test_a_client_with_tls_can_be_pickled(self):
        copy = pickle.loads(pickle.dumps(Client("https://127.0.0.1:1")))
        self.assertEqual(copy._nodes.credentials.tls.verify_mode, ssl.CERT_REQUIRED)

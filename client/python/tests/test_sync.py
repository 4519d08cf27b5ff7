"""What is particular to the blocking form, with a real node."""

import datetime
import math
import pickle
import signal
import threading
import unittest

import fencepost
from fencepost import Client, Held, Lease, LeaseLost, NotRecorded, Refused

from .servers import ask, eventually, real_node


class Blocking(unittest.TestCase):
    def setUp(self):
        self.client, self.name = Client(real_node()), self.id()

    def lease(self, **options):
        return Lease(self.name, ttl=600, client=self.client, **options)

    def test_ctrl_c_leaves_the_queue(self):
        def interrupt():
            eventually("it waits", lambda: ask("/v1/leases/" + self.name)["queue_length"])
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        with self.lease():
            with self.assertRaises(KeyboardInterrupt):
                threading.Thread(target=interrupt).start()
                self.lease(wait=math.inf).__enter__()
            self.assertEqual(ask("/v1/leases/" + self.name)["queue_length"], 0)

    def test_each_type_of_value(self):
        with self.lease() as lease:
            for value in "é", b"\xc3\xa9", bytearray(b"\xc3\xa9"), memoryview(b"\xc3\xa9"):
                version = lease.put(self.name, value)
                self.assertEqual(self.client.read(self.name), fencepost.Entry(b"\xc3\xa9", version, lease.token, self.name))
            with self.assertRaisesRegex(Refused, "too_large"):
                lease.put(self.name, bytes(20 << 20))  # the node answers before it has read that

    def test_a_wrong_sub_path_is_not_a_missing_key(self):
        self.assertRaisesRegex(Refused, "no such path", Client(real_node() + "/wrong").get, "key")

    def test_a_client_and_its_errors_can_be_passed_to_another_process(self):
        client = Client(real_node().replace("127.0.0.1", "localhost"))
        eventually("it knows the members", lambda: client.get("absent") or client._nodes.members)
        self.assertIsNone(pickle.loads(pickle.dumps(client)).get("absent"))
        with self.lease(), self.assertRaises(Held) as held:
            self.lease().__enter__()
        copy = pickle.loads(pickle.dumps(held.exception))
        self.assertEqual((type(copy), copy.code, str(copy)), (Held, "lease_held", str(held.exception)))

    def test_a_watch_begins_with_its_block_and_ends_when_closed(self):
        with self.lease() as lease, self.client.watch(self.name, kinds="kv") as events:
            version = lease.put(self.name, "")
            event = next(events)
            self.assertEqual((event.index, event.kind, event.key, event.fields["token"]), (version, "put", self.name, lease.token))
            threading.Thread(target=events.close).start()
            self.assertEqual(list(events), [])

    def test_once_tells_the_run_that_counts(self):
        runs = []
        first, second = (self.client.once(self.name, lambda lease, run: runs.append(run), per=datetime.timedelta(days=36500), ttl=600) for _ in range(2))
        self.assertEqual(runs, [first])
        self.assertEqual((first.ran, second.ran, second.token, second.period), (True, False, first.token, first.period))

    def test_once_with_a_job_that_loses_its_lease(self):
        def lose(lease, run):
            ask(f"/v1/leases/{self.name}/release", token=lease.token)

        with self.assertRaises(NotRecorded):
            self.client.once(self.name, lose, value="a", ttl=600)
        with self.assertRaises(LeaseLost):
            self.client.once(self.name, lambda lease, run: lose(lease, run) or lease.put(self.name, ""), value="a", ttl=600)
        self.assertTrue(self.client.once(self.name, lambda lease, run: None, value="a", ttl=600).ran)

"""Shared leases, reads of leases, lists, and transactions under several leases, with a real node."""

import asyncio
import unittest
import unittest.mock

from fencepost import AsyncClient, AsyncLease, Check, Client, Held, Lease, LeaseLost, Put, Refused

from .servers import ask, real_node


class Abilities(unittest.TestCase):
    def setUp(self):
        self.client, self.name = Client(real_node()), self.id()

    def lease(self, suffix="", **options):
        return Lease(self.name + suffix, ttl=600, client=self.client, **options)

    def test_slots_and_metadata_can_be_read(self):
        self.assertIsNone(self.client.read_lease(self.name))
        with self.lease(slots=3, take=2, holder="a", metadata={"url": "x"}) as first, self.lease(slots=3, holder="b") as second:
            self.assertRaises(Held, self.lease(slots=3).__enter__)
            info = self.client.read_lease(self.name)
            self.assertEqual((info.held, info.slots, info.free, second.oldest_token), (True, 3, 0, first.token))
            self.assertEqual(sorted((h.holder, h.token, h.take, h.metadata) for h in info.holders), [("a", first.token, 2, {"url": "x"}), ("b", second.token, 1, {})])
        self.assertFalse(self.client.read_lease(self.name).held)

    def test_grace_reaches_the_cluster(self):
        self.assertRaisesRegex(Refused, "grace_ms .*, and grace=60.001 is in seconds", self.lease(grace=60.001).__enter__)
        self.assertRaisesRegex(Refused, "ttl_ms .*, and ttl=300000 is in seconds", Lease("job", ttl=300_000).__enter__)
        with self.lease(grace=60):
            pass

    def test_wrong_options(self):
        for wrong in {"slots": 0}, {"slots": 2.0}, {"take": True}, {"grace": -1}, {"grace": "1"}, {"metadata": {"a": 1}}, {"metadata": "a"}:
            with self.subTest(wrong):
                self.assertRaisesRegex((TypeError, ValueError), next(iter(wrong)), self.lease, **wrong)

    @unittest.mock.patch("fencepost._reads._PAGE_SIZE", 2)
    def test_a_list_follows_its_pages(self):
        keys = [f"{self.name}/a+b &{i}" for i in range(5)]
        with self.lease() as lease:
            version = lease.txn(*(Put(key, key) for key in keys))

        async def with_values():
            return [key.value.decode() async for key in AsyncClient(real_node()).list_keys(self.name + "/a+b &", values=True)]

        self.assertEqual([(key.key, key.version, key.value) for key in self.client.list_keys(self.name)], [(key, version, None) for key in keys])
        self.assertEqual(asyncio.run(with_values()), keys)

    def test_a_transaction_needs_all_its_leases(self):
        a, b = self.name + "/a", self.name + "/b"
        with self.lease("/a") as first, self.assertRaises(LeaseLost), self.lease("/b") as second:
            version = self.client.txn({first: [Put(a, "1")], second: [Put(b, "1"), Check("absent", 0)]})
            self.assertEqual([(key.lease, key.version) for key in self.client.list_keys(self.name)], [(a, version), (b, version)])
            ask(f"/v1/leases/{b}/release", token=second.token)
            self.assertRaises(LeaseLost, self.client.txn, {first: [Put(a, "2")], second: []})
            first.check()
            second.check()
        self.assertEqual(self.client.get(a), b"1")

    def test_wrong_transactions(self):
        for wrong in [Put("a", "")], {"name": []}, {self.lease(): Put("a", "")}, {AsyncLease("a", client=AsyncClient("node")): []}:
            with self.subTest(wrong):
                self.assertRaisesRegex(TypeError, "a mapping from each Lease", self.client.txn, wrong)
        self.assertRaisesRegex(ValueError, "one holder", self.client.txn, {self.lease(): [], self.lease(): []})
        self.assertRaisesRegex(TypeError, "if_version", self.lease().txn, Check("a", None))

    def test_a_generator_is_no_job(self):
        def job(lease, run):
            yield

        self.assertRaisesRegex(TypeError, "generator", self.client.once, self.name, job, value="a", ttl=600)
        self.assertTrue(self.client.once(self.name, lambda lease, run: None, value="a", ttl=600).ran)

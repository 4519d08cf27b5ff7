"""A user's program. It must work with every released Python client."""

import unittest

from fencepost import Client, Held, Lease, LeaseLost, Refused


class Usage(unittest.TestCase):
    def test_leases_and_keys(self) -> None:
        client = Client()
        with Lease("python", ttl=3600, client=client) as first:
            with self.assertRaises(Held), Lease("python", wait=0.1):
                pass
            first.put("python/key", b"\x00\xff")
            self.assertEqual(client.get("python/key"), b"\x00\xff")
            first.delete("python/key")
            self.assertIsNone(client.get("python/key"))
            with self.assertRaises(Refused) as refused:
                first.put("go/key", b"of another lease")
            self.assertEqual(refused.exception.code, "wrong_lease")
        with Lease("python", ttl=3600, wait=180) as second:
            self.assertGreater(second.token, first.token)
            second.put("python/key", b"from Python")
        with self.assertRaises(LeaseLost):
            first.check()


if __name__ == "__main__":
    unittest.main()

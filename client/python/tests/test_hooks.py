"""Hooks, and the warnings about leases."""

import asyncio
import contextlib
import contextvars
import math
import os
import sys
import threading
import unittest
import unittest.mock

from fencepost import AsyncClient, AsyncLease, Client, Held, Hooks, Lease, LeaseLost

from .servers import ask, eventually, real_node

NAMES = "waiting", "acquired", "renewal_failed", "lost", "released"
SELF_WAIT = "is waiting for a lease that it holds"


class Observed(unittest.TestCase):
    def setUp(self):
        self.calls, self.name = [], self.id()
        self.client = Client(real_node())

    def hooks(self, then=lambda: None):
        def hook(name):
            return lambda *arguments: (self.calls.append(name), then())

        return Hooks(**{name: hook(name) for name in NAMES})

    def lease(self, **options):
        return Lease(self.name, ttl=600, client=self.client, **options)

    def await_calls(self, *want):
        eventually("the hooks are called", lambda: len(self.calls) >= len(want))
        self.assertEqual(tuple(self.calls), want)

    def test_only_an_acquire_that_queues_is_waiting(self):
        with self.lease(wait=600, hooks=self.hooks()):
            pass
        self.await_calls("acquired", "released")
        self.calls.clear()
        token = ask(f"/v1/leases/{self.name}/acquire", holder="other", ttl_ms=600_000)["token"]
        self.assertRaises(Held, self.lease(hooks=self.hooks()).__enter__)
        with self.lease(wait=600, hooks=self.hooks(lambda: ask(f"/v1/leases/{self.name}/release", token=token))):
            pass
        self.await_calls("waiting", "acquired", "released")

    def test_a_waiting_hook_queues_behind_other_slots(self):
        token = ask(f"/v1/leases/{self.name}/acquire", holder="other", ttl_ms=600_000, slots=2)["token"]
        with self.lease(wait=600, slots=3, hooks=self.hooks(lambda: ask(f"/v1/leases/{self.name}/release", token=token))):
            pass
        self.await_calls("waiting", "acquired", "released")

    def test_a_loss_that_only_the_release_finds_is_no_release(self):
        with self.assertLogs("fencepost") as logs, self.assertRaises(LeaseLost), self.lease(hooks=self.hooks()) as lease:
            ask(f"/v1/leases/{self.name}/release", token=lease.token)
        self.await_calls("acquired", "lost")
        self.assertEqual([(record.lease, record.token) for record in logs.records], [(self.name, lease.token)])

    def test_the_hooks_of_a_lease_run_after_those_of_its_client(self):
        self.client = Client(real_node(), hooks=self.hooks(sys.exit))
        own = Hooks(acquired=lambda *_: self.calls.append("own"))
        with self.assertLogs("fencepost", "ERROR") as logs:
            with self.lease(hooks=own):
                pass
            eventually("both failures are logged", lambda: len(logs.output) == 2)
        self.await_calls("acquired", "own", "released")

    def test_a_hook_that_exits_is_logged(self):
        with self.assertLogs("fencepost", "ERROR") as logs:
            with self.lease(hooks=self.hooks(sys.exit)):
                pass
            eventually("both are logged", lambda: len(logs.output) == 2)
        self.await_calls("acquired", "released")

    def test_a_hook_that_blocks_holds_up_neither_the_loop_nor_other_hooks(self):
        over = threading.Event()
        self.addCleanup(over.set)

        async def main():
            for hooks in Hooks(acquired=lambda *_: over.wait()), self.hooks():
                async with AsyncLease(self.name, ttl=600, client=AsyncClient(real_node(), hooks=hooks)):
                    pass

        asyncio.run(main())
        self.await_calls("acquired", "released")

    @unittest.mock.patch.multiple("fencepost._hooks", _MAX_QUEUED=0)
    def test_queued_hooks_have_a_limit(self):
        with self.assertLogs("fencepost") as logs, self.lease(hooks=self.hooks()):
            pass
        self.assertIn("new leases get no hooks", logs.output[0])
        self.assertEqual(self.calls, [])

    def test_hooks_see_the_context_of_the_block(self):
        trace = contextvars.ContextVar("trace")
        trace.set("span")
        with self.lease(hooks=Hooks(acquired=lambda lease, waited: self.calls.append(trace.get()))):
            self.await_calls("span")

    def test_wrong_hooks(self):
        self.assertRaisesRegex(TypeError, "plain function", Hooks, lost=asyncio.sleep)
        self.assertRaisesRegex(TypeError, "must be a function", Hooks, lost=1)
        self.assertRaisesRegex(TypeError, "fencepost.Hooks", Client, hooks={"lost": print})

    def test_the_same_lease_inside_its_block_warns_and_waits(self):
        def wait():
            with self.lease(wait=math.inf):
                self.calls.append("child")

        with self.assertLogs("fencepost") as logs, self.lease():
            children = [threading.Thread(target=contextvars.copy_context().run, args=(wait,)), threading.Thread(target=contextvars.Context().run, args=(wait,))]
            for child in children:
                child.start()
            eventually("both wait", lambda: ask("/v1/leases/" + self.name)["queue_length"] == 2)
        self.await_calls("child", "child")
        self.assertEqual(sum(SELF_WAIT in line for line in logs.output), 1)

    def test_the_job_of_fencepost_lock_warns_too(self):
        ask(f"/v1/leases/{self.name}/acquire", holder="lock", ttl_ms=600_000)
        job = unittest.mock.patch.dict(os.environ, FENCEPOST_LEASE=self.name)
        ends_the_wait = unittest.mock.patch("fencepost._client.block.log.warning", side_effect=KeyError)
        with job, ends_the_wait as warning, contextlib.suppress(KeyError), self.lease(wait=600):
            pass
        self.assertIn(SELF_WAIT, warning.call_args[0][0])

    def test_a_second_slot_inside_the_block_is_no_wait(self):
        with unittest.mock.patch("fencepost._client.block.log") as log, self.lease(slots=2), self.lease(slots=2, wait=600):
            log.warning.assert_not_called()

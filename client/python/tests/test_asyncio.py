"""Cancellation and the event loop, with a real node."""

import asyncio
import contextlib
import gc
import itertools
import math
import threading
import time
import unittest
import unittest.mock
import warnings

from fencepost import AsyncClient, AsyncLease, Client, Lease, LeaseLost, OutcomeUnknown, Refused

from .servers import Node, ask, eventually, real_node


async def forever():
    await asyncio.sleep(120)
    raise AssertionError("the work was not cancelled")


def jump(seconds):
    """As if the machine had slept: only the wall clock has moved."""
    return unittest.mock.patch("fencepost._runtime.clock.wall", lambda: time.time() + seconds)


class OnALoop(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.client, self.name = AsyncClient(real_node()), self.id()
        loop, self.complaints = asyncio.get_running_loop(), []
        loop.set_debug(False)
        loop.set_exception_handler(lambda loop, context: self.complaints.append(context))

    async def asyncTearDown(self):
        await self.client.aclose()
        gc.collect()
        self.assertEqual(self.complaints, [])

    def lease(self, suffix="", **options):
        return AsyncLease(self.name + suffix, ttl=600, client=self.client, **options)

    def state(self):
        lease = ask("/v1/leases/" + self.name)
        return lease["held"], lease["queue_length"]

    async def hold(self, entered=None, work=forever, **options):
        async with self.lease(**options):
            if entered:
                entered.set()
            await work()

    async def holding(self, work=forever):
        entered = asyncio.Event()
        task = asyncio.create_task(self.hold(entered, work))
        await asyncio.wait_for(entered.wait(), 120)
        return task

    async def assert_not_cancelled_later(self):
        await asyncio.sleep(0.01)
        self.assertEqual(asyncio.current_task().cancelling(), 0)

    async def test_a_loss_cancels_the_work_and_raises_lease_lost(self):
        with contextlib.ExitStack() as clock, self.assertRaises(LeaseLost) as raised:
            async with self.lease():
                clock.enter_context(jump(600))
                await forever()
        self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)
        self.assertNotIsInstance(raised.exception, OutcomeUnknown)
        self.assertEqual(self.state(), (False, 0))
        await self.assert_not_cancelled_later()

    async def test_work_that_ignores_lease_lost_is_cancelled(self):
        with self.assertRaises(LeaseLost):
            async with self.lease() as lease:
                ask(f"/v1/leases/{self.name}/release", token=lease.token)
                with contextlib.suppress(LeaseLost):
                    await lease.put(self.name, "")
                await forever()

    async def test_work_that_swallows_the_cancellation_is_no_success(self):
        with contextlib.ExitStack() as clock, self.assertRaises(LeaseLost):
            async with self.lease():
                clock.enter_context(jump(600))
                with contextlib.suppress(asyncio.CancelledError):
                    await forever()
        await self.assert_not_cancelled_later()

    @unittest.mock.patch("fencepost._limits.CLEANUP_SECONDS", 600)
    async def test_a_swallowed_cancellation_is_repeated_and_cleanup_is_not_cancelled(self):
        async def work():
            try:
                for _ in range(3):
                    with contextlib.suppress(asyncio.CancelledError):
                        await forever()
                await forever()
            finally:
                await asyncio.sleep(0.35)  # several times the pause between cancellations
                cleaned.append(True)

        async def in_a_task():
            await asyncio.create_task(work())

        async def gathered():
            await asyncio.gather(work())

        for how in work, in_a_task, gathered:
            cleaned = []
            with self.subTest(how.__name__):
                with self.assertRaises(LeaseLost):
                    async with self.lease() as lease:
                        asyncio.get_running_loop().call_soon(asyncio.get_running_loop().call_soon, lease._grant.lose, "by the test")
                        await how()
                self.assertEqual(cleaned, [True])
                await self.assert_not_cancelled_later()

    @unittest.mock.patch("fencepost._limits.CLEANUP_SECONDS", math.inf)
    async def test_a_retry_after_an_earlier_loss_is_not_cleanup(self):
        async def work():
            async with self.lease() as lease:
                lease._grant.lose("by the test")
                with contextlib.suppress(asyncio.CancelledError):
                    await forever()
                try:
                    raise ValueError("its context is the earlier loss")
                except ValueError:
                    await forever()

        try:
            raise LeaseLost("an earlier lease")
        except LeaseLost:
            with self.assertRaises(LeaseLost):
                await work()

    @unittest.mock.patch("fencepost._limits.CLEANUP_SECONDS", 0.2)
    async def test_cleanup_that_hangs_is_cancelled(self):
        with self.assertRaises(LeaseLost):
            async with self.lease() as lease:
                lease._grant.lose("by the test")
                try:
                    await forever()
                finally:
                    await forever()

    async def test_the_deadline_is_checked_on_use(self):
        with self.assertRaises(LeaseLost):
            async with self.lease() as lease:
                with jump(600):  # nothing here yields, so no timer runs
                    self.assertRaises(LeaseLost, lease.put(self.name, "late").send, None)
        self.assertIsNone(await self.client.get(self.name))
        await self.assert_not_cancelled_later()

    async def test_a_blocked_loop_loses_its_lease(self):
        with self.assertRaises(LeaseLost):
            async with AsyncLease(self.name, ttl=1, wait=120, client=self.client):
                eventually("the lease expires, although the node can be reached", lambda: self.state() == (False, 0))
                await forever()

    async def test_an_outside_cancellation_stays_one(self):
        task = await self.holding()
        task.cancel()
        await asyncio.wait([task])
        self.assertEqual((task.cancelled(), self.state()), (True, (False, 0)))

    async def test_an_outside_cancellation_before_the_loss_is_noticed(self):
        task = await self.holding()
        with jump(600):
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
        self.assertTrue(task.cancelled())

    async def test_an_outside_cancellation_wins_over_a_loss(self):
        async def work():
            try:
                await forever()
            except asyncio.CancelledError:
                task.cancel()
                await forever()

        task = await self.holding(work)
        with jump(600):
            await asyncio.wait([task])
        self.assertEqual((task.cancelled(), self.state()), (True, (False, 0)))

    async def test_a_timeout_around_the_block(self):
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.lease():
                timeout.reschedule(0)
                await forever()
        self.assertEqual(self.state(), (False, 0))

    async def test_the_loss_of_the_outer_of_two_leases(self):
        with self.assertRaisesRegex(LeaseLost, "/outer"):
            async with self.lease("/outer") as outer, self.lease():
                with jump(600):
                    self.assertRaises(LeaseLost, outer.check)
                await forever()
        self.assertEqual(self.state(), (False, 0))
        await self.assert_not_cancelled_later()

    async def test_a_write_that_the_loss_cancels_is_unknown(self):
        over, clock = threading.Event(), jump(600)
        self.addCleanup(over.set)
        self.addCleanup(clock.stop)
        node = Node(self, lambda verb: None if verb != "key" else clock.start() and over.wait() and None)
        with unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", 120), self.assertRaises(OutcomeUnknown) as raised:
            async with AsyncLease("a", client=AsyncClient(node.url)) as lease:
                await lease.put("key", "")
        self.assertIsInstance(raised.exception, LeaseLost)

    @unittest.mock.patch("fencepost._limits.ATTEMPT_SECONDS", 120)
    async def test_cancellations_at_any_moment_leak_no_lease(self):
        """From its nth suspension on, the task is cancelled at each one."""
        await self.hold(work=lambda: asyncio.sleep(0))
        for n in itertools.count():
            task = asyncio.create_task(self.hold(work=lambda: asyncio.sleep(0), wait=math.inf))
            suspensions = []
            while not task.done():
                await asyncio.sleep(0)
                if task._fut_waiter and task._fut_waiter not in suspensions:
                    suspensions.append(task._fut_waiter)
                    if len(suspensions) > n:
                        task.cancel()
            self.assertEqual(self.state(), (False, 0), n)
            self.assertEqual(task.cancelled(), len(suspensions) > n)
            if not task.cancelled():
                break
        self.assertGreaterEqual(n, 2)  # acquiring and releasing

    async def test_a_cancelled_waiter_whose_grant_has_arrived(self):
        token = ask(f"/v1/leases/{self.name}/acquire", holder="other", ttl_ms=600_000)["token"]
        task = asyncio.create_task(self.hold(wait=math.inf))
        await asyncio.to_thread(eventually, "it waits", lambda: self.state() == (True, 1))
        ask(f"/v1/leases/{self.name}/release", token=token)  # blocks the loop, so the grant stays unread
        task.cancel()
        await asyncio.wait([task])
        self.assertEqual((task.cancelled(), self.state()), (True, (False, 0)))

    async def test_waiters_need_no_threads_and_leave_no_tasks(self):
        tasks, inside = asyncio.all_tasks(), []

        async def work():
            inside.append(None)
            await asyncio.sleep(0)
            self.assertEqual(len(inside), 1)
            inside.pop()

        with unittest.mock.patch.object(threading.Thread, "start", side_effect=AssertionError):
            await asyncio.gather(*(self.hold(work=work, wait=math.inf) for _ in range(30)))
        await self.client.aclose()
        await asyncio.sleep(0)
        self.assertEqual(asyncio.all_tasks(), tasks)

    async def test_large_values(self):
        async with self.lease() as lease:
            await lease.put(self.name, bytes(512 << 10))
            self.assertEqual(await self.client.get(self.name), bytes(512 << 10))
            with self.assertRaisesRegex(Refused, "too_large"):
                await lease.put(self.name, bytes(20 << 20))  # the node answers before it has read that

    async def test_cancelled_reads_of_a_watch_lose_no_event(self):
        async def write():
            return [await lease.put(self.name, "") for _ in range(20)]

        async with self.lease() as lease, self.client.watch(self.name, kinds=["kv"]) as events:
            writes, seen, cancelled = asyncio.create_task(write()), [], 0
            while len(seen) < 20:
                read = asyncio.create_task(events.__anext__())
                await asyncio.wait([read], timeout=0.0001)
                read.cancel()
                try:
                    seen.append((await read).index)
                except asyncio.CancelledError:
                    cancelled += 1
            self.assertEqual(seen, await writes)
            self.assertGreater(cancelled, 0)

    async def test_the_blocking_form_warns(self):
        client = Client(real_node())
        with self.assertWarnsRegex(RuntimeWarning, "use fencepost.AsyncLease") as warned, Lease(self.name, ttl=600, client=client):
            pass
        self.assertEqual(warned.filename, __file__)
        self.assertWarnsRegex(RuntimeWarning, "use fencepost.AsyncClient", client.get, "key")
        with warnings.catch_warnings():
            warnings.simplefilter("error", RuntimeWarning)
            await asyncio.to_thread(client.get, "key")


class Loops(unittest.TestCase):
    @unittest.mock.patch.multiple("fencepost._limits", MEMBERS_SECONDS=0.001, ATTEMPT_SECONDS=120)
    def test_a_program_that_exits_releases_its_leases(self):
        client, tasks, loops = AsyncClient(real_node().replace("127.0.0.1", "localhost")), [], []

        async def hold(entered, work):
            async with AsyncLease(self.id(), ttl=600, client=client):
                entered.set()
                await work()

        async def main(work, turns):
            entered = asyncio.Event()
            loops.append(asyncio.get_running_loop())
            tasks.append(asyncio.create_task(hold(entered, work)))
            await asyncio.wait_for(entered.wait(), 120)
            for _ in range(turns):
                await asyncio.sleep(0)

        for work, turns in [(forever, 0), *((lambda: asyncio.sleep(0), turns) for turns in range(12))]:  # also in the middle of the release
            asyncio.run(main(work, turns))
            self.assertFalse(ask("/v1/leases/" + self.id())["held"], turns)
            self.assertEqual(asyncio.all_tasks(loops[-1]), set())

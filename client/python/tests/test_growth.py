"""Nothing stays of a lease that has ended."""

import asyncio
import contextlib
import contextvars
import gc
import threading
import uuid
import weakref

import pytest

from fencepost import AsyncClient, AsyncLease, Client, Held, Hooks, Lease, LeaseLost

from .growth import ROUNDS, WARM_UP, Data, assert_no_growth, live_objects, request
from .servers import ask, eventually

TTL = 3600
HOOKS = Hooks(acquired=lambda *_: None, lost=lambda *_: None, released=lambda *_: None)
USES = "plain", "lease_in_context", "overlapping", "once", "watch", "mirror", "failed_try", "loss", "new_client"


class BlockingUses:
    def __init__(self) -> None:
        self.name = uuid.uuid4().hex
        self.client = Client(hooks=HOOKS)
        self.open = contextlib.ExitStack()

    def lease(self, suffix: str = "") -> Lease:
        return Lease(self.name + suffix, TTL, wait=600, client=self.client)

    def plain(self, number: int) -> None:
        with self.lease() as lease:
            lease.check()

    def lease_in_context(self, number: int) -> None:
        with self.lease() as lease:
            request.set(Data(lease))

    def overlapping(self, number: int) -> None:
        with self.open.pop_all():
            self.open.enter_context(self.lease(f"/{number % 2}"))

    def once(self, number: int) -> None:
        assert self.client.once(self.name, lambda *_: None, value=str(number), ttl=TTL).ran

    def lead(self, number: int) -> None:
        self.client.lead(self.name, Lease.check, TTL)

    def watch(self, number: int) -> None:
        with self.lease() as lease, self.client.watch(self.name, kinds=["kv"]) as events:
            lease.put(self.name, "v")
            next(events)

    def mirror(self, number: int) -> None:
        with self.client.mirror(self.name) as views:
            next(views)

    def failed_try(self, number: int) -> None:
        with self.lease(), pytest.raises(Held):
            Lease(self.name, client=self.client).__enter__()

    def loss(self, number: int) -> None:
        with pytest.raises(LeaseLost), self.lease() as lease:
            request.set(Data(lease))
            ask(f"/v1/leases/{self.name}/release", token=lease.token)
            lease.put(self.name, "late")

    def new_client(self, number: int) -> None:
        with Client() as client, Lease(self.name, TTL, client=client):
            pass


class AsyncUses:
    def __init__(self) -> None:
        self.name = uuid.uuid4().hex
        self.client = AsyncClient(hooks=HOOKS)
        self.open = contextlib.AsyncExitStack()

    def lease(self, suffix: str = "") -> AsyncLease:
        return AsyncLease(self.name + suffix, TTL, wait=600, client=self.client)

    async def plain(self, number: int) -> None:
        async with self.lease() as lease:
            lease.check()

    async def lease_in_context(self, number: int) -> None:
        async with self.lease() as lease:
            request.set(Data(lease))

    async def overlapping(self, number: int) -> None:
        async with self.open.pop_all():
            await self.open.enter_async_context(self.lease(f"/{number % 2}"))

    async def once(self, number: int) -> None:
        run = await self.client.once(self.name, lambda *_: asyncio.sleep(0), value=str(number), ttl=TTL)
        assert run.ran

    async def watch(self, number: int) -> None:
        async with self.lease() as lease, self.client.watch(self.name, kinds=["kv"]) as events:
            await lease.put(self.name, "v")
            await events.__anext__()

    async def mirror(self, number: int) -> None:
        async with self.client.mirror(self.name) as views:
            await anext(views)

    async def failed_try(self, number: int) -> None:
        async with self.lease():
            with pytest.raises(Held):
                await AsyncLease(self.name, client=self.client).__aenter__()

    async def loss(self, number: int) -> None:
        with pytest.raises(LeaseLost):
            async with self.lease() as lease:
                request.set(Data(lease))
                ask(f"/v1/leases/{self.name}/release", token=lease.token)
                await lease.put(self.name, "late")

    async def new_client(self, number: int) -> None:
        async with AsyncClient() as client, AsyncLease(self.name, TTL, client=client):
            pass


@pytest.mark.parametrize("use", [*USES, "lead"])
def test_a_thread_keeps_nothing(use: str) -> None:
    def repeat() -> None:
        uses = BlockingUses()
        with uses.open:
            for number in range(WARM_UP + ROUNDS):
                if number == WARM_UP:
                    before = live_objects()
                getattr(uses, use)(number)
            asyncio.run(assert_no_growth(before))

    contextvars.Context().run(repeat)


@pytest.mark.parametrize("use", USES)
def test_a_task_keeps_nothing(use: str) -> None:
    async def repeat() -> None:
        uses = AsyncUses()
        async with uses.client, uses.open:
            for number in range(WARM_UP + ROUNDS):
                if number == WARM_UP:
                    before = live_objects()
                await getattr(uses, use)(number)
            await assert_no_growth(before)

    asyncio.run(repeat())


def test_a_thread_does_not_keep_even_its_last_client() -> None:
    def use() -> weakref.ref[Client]:
        with Client() as client, Lease(uuid.uuid4().hex, TTL, client=client):
            return weakref.ref(client)

    def is_collected() -> bool:
        gc.collect()
        return client() is None

    client = use()
    eventually("the client is collected", is_collected)


def test_a_thread_that_starts_the_next_keeps_no_earlier_run() -> None:
    def run(left: int) -> None:
        with uses.lease() as lease:
            request.set(Data(lease))
            if left:
                threading.Thread(target=contextvars.copy_context().run, args=(run, left - 1)).start()
            else:
                last.append(contextvars.copy_context())
        if not left:
            done.set()

    uses = BlockingUses()
    uses.plain(0)
    last: list[contextvars.Context] = []
    done = threading.Event()
    before = live_objects()
    contextvars.Context().run(run, ROUNDS)
    assert done.wait(600)
    asyncio.run(assert_no_growth(before))


@pytest.mark.parametrize("leads", [False, True])
def test_a_task_that_starts_the_next_keeps_no_earlier_run(leads: bool) -> None:
    async def work(lease: AsyncLease, left: int) -> None:
        nonlocal before
        request.set(Data(lease))
        if left == ROUNDS:  # by now the client has its connections and its background work
            before = live_objects()
        if left:
            tasks.append(asyncio.create_task(run(left - 1)))
        else:
            await assert_no_growth(before)

    async def run(left: int) -> None:
        if leads:
            await uses.client.lead(uses.name, lambda lease: work(lease, left), TTL)
            return
        async with uses.lease() as lease:
            await work(lease, left)

    async def main() -> None:
        async with uses.client:
            await run(WARM_UP + ROUNDS)
            while tasks:
                await tasks.pop(0)

    uses = AsyncUses()
    tasks: list[asyncio.Task[None]] = []
    before = 0
    asyncio.run(main())

"""Carries out the jobs of ../README.md with SQLAlchemy or Django.

The steps are written once, as coroutines. With a blocking ORM they never suspend, and run without an event loop."""

import asyncio
import contextlib
import contextvars
import dataclasses
import inspect
import json
import sys
import threading
import urllib.request

from fencepost import (
    AsyncLease,
    GuardSetupError,
    Lease,
    LeaseLost,
    StaleToken,
    fenced,
    refusal,
    unfenced,
)


class Planned(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Place:
    """What encloses a step."""

    lease: object = None
    session: object = None


class Threads:
    """Concurrency for the blocking ORMs."""

    Lease = Lease

    def run(self, coroutine):
        try:
            coroutine.send(None)
        except StopIteration as stop:
            return stop.value
        raise AssertionError("a blocking step has suspended")

    def spawn(self, coroutine, context):
        thread = threading.Thread(target=context.run, args=(self.run, coroutine))
        thread.start()
        return thread

    async def join(self, thread):
        thread.join()

    async def block(self, function):
        function()

    async def hold(self, coroutine):
        await coroutine

    @contextlib.asynccontextmanager
    async def enter(self, manager):
        with manager as value:
            yield value


class Tasks:
    """Concurrency for asyncio."""

    Lease = AsyncLease

    def run(self, coroutine):
        return asyncio.run(coroutine)

    def spawn(self, coroutine, context):
        return context.run(asyncio.create_task, coroutine)

    async def join(self, task):
        await task

    async def block(self, function):
        await asyncio.to_thread(function)

    async def hold(self, coroutine):
        """A lost AsyncLease cancels its block at a moment that varies. This job ignores that, so only the adapter stops it."""
        task = asyncio.create_task(coroutine)
        while not task.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        task.result()

    def enter(self, manager):
        return manager


class Job:
    def __init__(self, orm, concurrency):
        self.orm = orm
        self.concurrency = concurrency
        self.tasks = {}
        self.errors = {}
        self.values = {}

    async def run(self, steps):
        await self.do_try({"name": "uncaught", "steps": steps}, Place())
        for task in self.tasks.values():
            await self.concurrency.join(task)
        await finish(self.orm.close())
        return {"errors": self.errors, "values": self.values}

    async def steps(self, step, place):
        for inner in step.get("steps") or ():
            await getattr(self, "do_" + inner["op"])(inner, place)

    async def do_lease(self, step, place):
        lease = self.concurrency.Lease(step["name"], ttl=step["ttl"], wait=600, slots=step.get("slots") or 1)
        async with self.concurrency.enter(lease):
            await self.concurrency.hold(self.steps(step, dataclasses.replace(place, lease=lease)))

    async def do_fenced(self, step, place):
        async with self.concurrency.enter(fenced(place.lease, self.orm.database, *step.get("resources") or ())):
            await self.steps(step, place)

    async def do_unfenced(self, step, place):
        with unfenced():
            await self.steps(step, place)

    async def do_transaction(self, step, place):
        async with self.concurrency.enter(self.orm.transaction(step.get("read_only"), step.get("serializable"))) as session:
            await self.steps(step, dataclasses.replace(place, session=session))

    async def do_savepoint(self, step, place):
        async with self.concurrency.enter(self.orm.savepoint(place.session)):
            await self.steps(step, place)

    async def do_write(self, step, place):
        await finish(self.orm.write(place.session, step["label"], place.lease.token if place.lease else 0))

    async def do_read(self, step, place):
        await finish(self.orm.read(place.session))

    async def do_sql(self, step, place):
        row = await finish(self.orm.sql(place.session, step["text"]))
        if step.get("name"):
            self.values[step["name"]] = str(row[0])

    async def do_check(self, step, place):
        place.lease.check()

    async def do_fail(self, step, place):
        raise Planned

    async def do_try(self, step, place):
        try:
            await self.steps(step, place)
        except Exception as error:  # noqa: BLE001 - the test judges it
            self.errors[step["name"]] = describe(error)

    async def do_repeat(self, step, place):
        for _ in range(step["times"]):
            await self.steps(step, place)

    async def do_spawn(self, step, place):
        async def task():
            await self.do_try(step, Place() if step.get("unrelated") else Place(place.lease))
            self.orm.end_task()

        context = contextvars.Context() if step.get("unrelated") else contextvars.copy_context()
        self.tasks[step["name"]] = self.concurrency.spawn(task(), context)

    async def do_join(self, step, place):
        await self.concurrency.join(self.tasks.pop(step["name"]))

    async def do_call(self, step, place):
        await self.concurrency.block(lambda: DIRECT.open(step["url"], timeout=600).close())


DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
KINDS = {"stale": StaleToken, "setup": GuardSetupError, "lost": LeaseLost, "planned": Planned}


async def finish(result):
    return await result if inspect.isawaitable(result) else result


def describe(error):
    chain = [error]
    while chain[-1].__cause__:
        chain.append(chain[-1].__cause__)
    refused = refusal(error)
    return {
        "kind": next((name for name, kind in KINDS.items() if any(isinstance(cause, kind) for cause in chain)), "other"),
        "refusal": refused.sqlstate if refused else "",
        "message": "\ncaused by ".join(f"{type(cause).__name__}: {cause}" for cause in chain),
    }


def main(name):
    if name == "django":
        from with_django import Django as ORM
    elif name == "sqlalchemy":
        from with_sqlalchemy import SQLAlchemy as ORM
    else:
        from with_sqlalchemy import AsyncSQLAlchemy as ORM
    concurrency = Tasks() if name == "sqlalchemy-asyncio" else Threads()
    for line in sys.stdin:
        job = json.loads(line)
        print(json.dumps(concurrency.run(Job(ORM(job), concurrency).run(job["steps"]))), flush=True)


if __name__ == "__main__":
    sys.dont_write_bytecode = True
    main(sys.argv[1])

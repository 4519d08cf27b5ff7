"""The client's background work serves all leases, so it must not run in the context of the code that has started it."""

import os
from unittest import mock

import pytest

from .servers import run_program

SET_UP = """
    import asyncio, contextvars, logging, queue
    from fencepost import AsyncLease, Hooks, Lease
    from fencepost._lease.keeper import Keeper

    request = contextvars.ContextVar("request", default="none")
    request.set("first")
    seen = queue.SimpleQueue()
"""

WATCH_KEEPER = """
    step = Keeper._step
    Keeper._step = lambda keeper: seen.put(request.get()) or step(keeper)
"""

PROGRAMS = {
    "renewal thread": WATCH_KEEPER + """
    with Lease("context/thread", ttl=3600):
        print(seen.get(timeout=120))
""",
    "renewal task": WATCH_KEEPER + """
    async def main():
        async with AsyncLease("context/task", ttl=3600):
            print(await asyncio.to_thread(seen.get, timeout=120))

    asyncio.run(main())
""",
    "log handler of a failed hook": """
    logging.getLogger("fencepost").addFilter(lambda record: record.exc_info and seen.put(request.get()))
    with Lease("context/hook", ttl=3600, hooks=Hooks(acquired=lambda *_: 1 / 0)):
        print(seen.get(timeout=120))
""",
}


@pytest.mark.parametrize("worker", PROGRAMS)
def test_background_work_sees_no_callers_context(worker):
    with mock.patch.dict(os.environ, PYTHON_THREAD_INHERIT_CONTEXT="1"):
        assert run_program(SET_UP + PROGRAMS[worker]) == "none"

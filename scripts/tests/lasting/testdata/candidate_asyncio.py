"""The election guide's Python program, with asyncio."""

import asyncio
import contextlib
import signal
import sys

from fencepost import AsyncClient, AsyncLease

me = sys.argv[1]


async def work(lease: AsyncLease) -> None:
    print(me, "leads", flush=True)
    while True:
        await lease.put("billing/progress", me)
        await asyncio.sleep(1)


async def main() -> None:
    async with AsyncClient() as client:
        leading = asyncio.create_task(client.lead("billing", work, holder=me))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, leading.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await leading


asyncio.run(main())

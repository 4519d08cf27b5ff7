"""A user's program, written for 0.2.0. It must pass mypy and work with every later Python client.

Its argument is a prefix for its names. It prints whether it has run the job that all such programs share.
"""

import asyncio
import os
import sys
from datetime import timedelta

from fencepost import (
    AsyncClient,
    AsyncLease,
    Check,
    Client,
    Delete,
    Entry,
    Held,
    Lease,
    Put,
    Refused,
    Run,
)

NAME = sys.argv[1]
DRAFT, FINAL = NAME + "/draft", NAME + "/final"


def use_blocking(client: Client) -> None:
    with Lease(NAME, 3600, holder="blocking", client=client) as lease:
        draft: int = lease.put(DRAFT, "größe", if_version=0)
        assert client.read(DRAFT) == Entry("größe".encode(), draft, lease.token, NAME)
        try:
            lease.delete(DRAFT, if_version=draft + 1)
            raise AssertionError("a wrong version was accepted")
        except Refused as refused:
            assert (refused.status, refused.code) == (412, "version_mismatch"), refused
        final: int = lease.txn(Put(FINAL, b"done"), Delete(DRAFT, if_version=draft), Check(NAME + "/frozen", if_version=0))
    with client.watch(FINAL, kinds=["kv"], start=lease.token) as events:
        event = next(events)
    assert (event.index, event.kind, event.key, event.fields["token"]) == (final, "put", FINAL, lease.token), event

    def report(lease: Lease, run: Run) -> None:
        lease.put(NAME + "/report", str(run.period))

    period = timedelta(days=3650)
    first = client.once(NAME + "/daily", report, per=period, zone="UTC", ttl=3600)
    second = client.once(NAME + "/daily", report, per=period, zone="UTC", ttl=3600)
    assert first.ran and not second.ran and first.token == second.token, (first, second)


async def use_asyncio() -> None:
    async with AsyncClient(os.environ["FENCEPOST_ENDPOINTS"], auth_token=os.environ["FENCEPOST_AUTH_TOKEN"], patience=180) as client:
        async with AsyncLease(NAME, ttl=3600, wait=180, client=client) as lease:
            try:
                async with AsyncLease(NAME, client=client):
                    raise AssertionError("the lease has two holders")
            except Held:
                lease.check()
            version: int = await lease.put(FINAL, b"again")
            assert await client.get(FINAL) == b"again"
            await lease.delete(FINAL, if_version=version)
            assert await client.read(FINAL) is None
        async with client.watch(FINAL, start=version) as events:
            async for event in events:
                assert (event.index, event.kind) == (version, "put"), event
                break

        async def job(lease: AsyncLease, run: Run) -> None:
            assert run.value == "2026-12-26"

        run = await client.once("shared-job", job, value="2026-12-26", at_most_once=True, ttl=3600)
        print("ran:", str(run.ran).lower())


if __name__ == "__main__":
    use_blocking(Client(patience=180))
    asyncio.run(use_asyncio())

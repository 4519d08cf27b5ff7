"""Threads take and free locks: with this client on fencepost, or with kazoo on ZooKeeper.

'make bench-peers' runs this program. scripts/peers/systems/program.go describes its input and output."""

import functools
import os
import pathlib
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))  # last, so that PYTHONPATH can name another version

from kazoo.client import KazooClient

from fencepost import Client, Lease

START_SECONDS = 120
Locks = Callable[[str], AbstractContextManager[object]]  # returns the lock with this name


def fencepost_locks() -> Locks:
    client = Client()
    return lambda name: Lease(name, ttl=10, wait=60, client=client)


def kazoo_locks(address: str) -> Locks:
    client = KazooClient(address)
    client.start(START_SECONDS)

    # A new Lock would first check that its parent node exists, so each is used again.
    @functools.cache
    def lock(name: str) -> AbstractContextManager[object]:
        created: AbstractContextManager[object] = client.Lock("/" + name)
        return created

    return lock


def repeat(locks: Locks, name: str, end: float) -> int:
    count = 0
    while count == 0 or time.monotonic() < end:
        with locks(name):
            count += 1
    return count


def rate(locks: Locks, threads: int, seconds: float) -> float:
    """Returns how many locks all threads together take and free in a second."""
    began = time.monotonic()
    with ThreadPoolExecutor(threads) as pool:
        loops = [pool.submit(repeat, locks, f"python/{thread}", began + seconds) for thread in range(threads)]
    return sum(loop.result() for loop in loops) / (time.monotonic() - began)


def main() -> None:
    peer = os.environ.get("PEER_ADDRESS")
    locks = kazoo_locks(peer) if peer else fencepost_locks()
    for line in sys.stdin:
        threads, seconds = line.split()
        print(rate(locks, int(threads), float(seconds)), flush=True)


if __name__ == "__main__":
    main()

"""A real fencepost node for a test, which can take leases away and replace their holders.

    def test_a_former_holder_is_refused(fencepost_server):  # with unittest: fencepost.testing.start(self)
        with pytest.raises(LeaseLost), Lease("job") as former:
            save(fencepost_server.replace("job"), "new")  # save stands for your code; replace returns the new holder
            assert not save(former, "late")

It needs the program fencepost, at FENCEPOST_BIN or on the PATH.
"""

import asyncio
import contextlib
import contextvars
import functools
import os
import threading
import unittest
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from ._async import AsyncClient, AsyncLease
from ._client.config import reread_environment
from ._devprocess import DevProcess, is_setting
from ._errors import LeaseLost
from ._lease import grant as _grant
from ._runtime.clock import clocks
from ._sql import fenced as _fenced
from ._sql import install as _install
from ._sync import Client, Lease

__all__ = ["Server", "start", "without_fence"]

_DAY_SECONDS = 86_400  # a successor's TTL, and the lifetime that the node reports to a replaced holder
_HANDOVER_SECONDS = 60  # how long a successor waits for the lease


def start(test: unittest.TestCase | None = None) -> Server:
    """Starts a Server, which stops when `test` ends. If you give no test, use the server in a `with` block, or call its
    stop."""
    server = Server()
    if test is not None:
        test.addCleanup(server.stop)
    return server


@contextlib.contextmanager
def without_fence() -> Iterator[None]:
    """Switches the fence off. While this is active, each `fenced` block that begins in any thread only logs a warning.

    It is for tests that run inside a transaction, or on SQLite. Their leases are still real, and need a server."""
    switch = object()
    try:
        _fenced.switched_off.add(switch)  # the fence is off while this set has any item
        yield
    finally:
        _fenced.switched_off.discard(switch)


class Server:
    """A fresh node on free ports.

    While it runs, FENCEPOST_ENDPOINTS points to it, and the other FENCEPOST_ settings are unset. So child processes use
    it, and so does every client that was given no endpoints."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._process = DevProcess()  # the node's process; its ask method sends it a control request
        self._cleanups = contextlib.ExitStack()
        self._cleanups.callback(self._process.stop)
        self.endpoint: str = self._process.endpoint
        self._cleanups.callback(_environment.leave, self.endpoint)
        _environment.enter(self.endpoint)
        self.client = Client(self.endpoint)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Stops the node, removes its data, and restores the environment."""
        if os.getpid() == self._pid:  # a forked child must not stop its parent's node
            self._cleanups.close()

    def install_guard(self, database: object) -> None:
        """Installs the SQL guard in a test's database, unless it is already there. database is the same as for fenced.

        It deletes all watermarks, because this node starts with low tokens. So never call it on a database in real use."""
        # _adapt returns the adapter for the database's ORM.
        adapted = _fenced._adapt(database)
        if adapted.asyncio_only:
            raise TypeError("an AsyncEngine needs 'await server.install_guard_async(engine)'")
        _install.install_guard(adapted, self._process.program)

    async def install_guard_async(self, database: object) -> None:
        """The version of install_guard for a coroutine."""
        adapted = _fenced._adapt(database)
        await adapted.run_blocking(functools.partial(_install.install_guard, adapted, self._process.program))

    def revoke(self, name: str, *, token: int | None = None) -> None:
        """Takes a lease away from all its holders, or from the one with this token.

        A holder in this process knows of the loss when this returns. Others find out at their next renewal or write."""
        answer = self._process.ask("revoke", name, token)
        for grant in self._held_here(name, answer["tokens"]):
            grant.lose("the test has revoked it")

    def replace(self, name: str, *, token: int | None = None) -> Lease:
        """Gives a lease to a successor without telling its holders, as if they had been paused. With token, it replaces
        only that holder.

        Returns the successor's Lease, which is held until it is revoked or the server stops."""
        successor = Lease(name, client=self.client, **self._begin_replacement(name, token))
        # Acquire in a new thread and an empty context. In the caller's, a Lease would warn that it blocks the event
        # loop, or that the caller waits for a lease that it holds.
        with ThreadPoolExecutor(1) as thread:
            thread.submit(lambda: contextvars.Context().run(successor.__enter__)).result()
        self._cleanups.callback(_release, successor)
        return successor

    @contextlib.asynccontextmanager
    async def replace_async(self, name: str, *, token: int | None = None) -> AsyncIterator[AsyncLease]:
        """The version of replace for `async with`. The successor is an AsyncLease, which is held until the block ends."""
        terms = self._begin_replacement(name, token)
        acquired: asyncio.Future[AsyncLease] = asyncio.get_running_loop().create_future()

        async def hold() -> None:
            async with AsyncClient(self.endpoint) as client, AsyncLease(name, client=client, **terms) as successor:
                acquired.set_result(successor)
                await asyncio.Event().wait()  # until this task is cancelled

        # The successor gets a task of its own, or revoking it would cancel the test. It also gets an empty context, or
        # it would warn that the caller waits for a lease that it holds.
        holder = contextvars.Context().run(lambda: asyncio.create_task(hold()))
        try:
            outcomes: list[asyncio.Future[Any]] = [acquired, holder]
            await asyncio.wait(outcomes, return_when=asyncio.FIRST_COMPLETED)
            if not acquired.done():
                holder.result()  # raises the error of the failed acquire
            yield acquired.result()
        finally:
            holder.cancel()
            await asyncio.gather(holder, return_exceptions=True)

    def _begin_replacement(self, name: str, token: int | None) -> dict[str, Any]:
        """Asks the node to replace the holders, and returns the arguments with which the successor must acquire the
        lease."""
        answer = self._process.ask("replace", name, token)
        for grant in self._held_here(name, answer["tokens"]):
            # The node answers a replaced holder's renewals as if it still had the lease for a day. Extend the holder's
            # own deadline likewise right now, because the test may keep the next renewal from running.
            grant.extend(clocks(), _DAY_SECONDS)
        successor = answer["successor"]
        return {"ttl": _DAY_SECONDS, "wait": _HANDOVER_SECONDS, "holder": successor["holder"], "slots": successor["slots"], "take": successor["take"]}

    def _held_here(self, name: str, tokens: list[int]) -> list[_grant.Grant]:
        """Returns this process's grants (its records of held leases) for the lease `name` on this server, if they have
        one of the tokens."""
        named = (grant for grant in _grant.held() if grant.name == name and grant.token in tokens)
        return [grant for grant in named if any(endpoint.url == self.endpoint for endpoint in grant.nodes.endpoints)]


def _release(successor: Lease) -> None:
    with contextlib.suppress(LeaseLost):  # the test has revoked or replaced it
        successor.__exit__(None, None, None)


class _Environment:
    """Points the environment variables at the newest running server. Servers may stop in any order."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the fields below, and the environment variables
        self._endpoints: list[str] = []  # the running servers, oldest first
        self._original: dict[str, str] = {}  # the FENCEPOST_ settings from before the first server

    def enter(self, endpoint: str) -> None:
        with self._lock:
            if not self._endpoints:
                self._original = self._settings()
            self._endpoints.append(endpoint)
            self._update()

    def leave(self, endpoint: str) -> None:
        with self._lock:
            self._endpoints.remove(endpoint)
            self._update()

    def _update(self) -> None:
        if not self._endpoints:
            # Restore the variables, but don't make the existing clients reread them. They stay with the stopped node, in
            # case the test has left work running.
            self._set(self._original)
            return
        self._set({"FENCEPOST_ENDPOINTS": self._endpoints[-1]})
        reread_environment()

    def _set(self, settings: dict[str, str]) -> None:
        for name in self._settings().keys() - settings.keys():
            del os.environ[name]
        os.environ.update(settings)

    def _settings(self) -> dict[str, str]:
        """Returns the FENCEPOST_ variables, except FENCEPOST_BIN."""
        return {name: value for name, value in os.environ.items() if is_setting(name)}


_environment = _Environment()

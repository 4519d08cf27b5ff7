"""The fixture, on the real program."""

import asyncio
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import warnings
from unittest import mock

from fencepost import AsyncLease, Client, Held, Lease, LeaseLost, testing

from .servers import ROOT, Node, eventually

LONG = 3600


class FixtureTest(unittest.TestCase):
    def setUp(self) -> None:
        self.set_variables(PYTHONPATH=str(ROOT / "client" / "python"))

    def set_variables(self, **variables: str) -> None:
        patch = mock.patch.dict(os.environ, variables)
        patch.start()
        self.addCleanup(patch.stop)

    def directory(self) -> pathlib.Path:
        made = tempfile.TemporaryDirectory()
        self.addCleanup(made.cleanup)
        return pathlib.Path(made.name)


class Faults(FixtureTest):
    def setUp(self) -> None:
        super().setUp()
        self.server = testing.start(self)

    def test_a_revoked_holder_knows_at_once(self) -> None:
        with self.assertRaises(LeaseLost), Lease("job", LONG) as lease:
            self.server.revoke("job")
            self.assertRaisesRegex(LeaseLost, "revoked", lease.check)
            with Lease("job"):
                pass

    def test_revoke_cancels_an_async_block(self) -> None:
        async def work() -> None:
            async with AsyncLease("job", LONG):
                self.server.revoke("job")
                await asyncio.sleep(120)
                self.fail("the block went on")

        self.assertRaises(LeaseLost, asyncio.run, work())

    def test_a_replaced_holder_believes_until_it_writes(self) -> None:
        with self.assertRaises(LeaseLost), Lease("job", LONG) as former:
            successor = self.server.replace("job")
            successor.put("report", "new")
            self.assertEqual(self.outcome(former), "held")
            self.assertRaisesRegex(LeaseLost, "stale", former.put, "report", "late")
        self.assertEqual(self.server.client.get("report"), b"new")
        self.assertRaises(Held, Lease("job").__enter__)

    def test_a_replaced_holder_outlasts_a_blocked_event_loop(self) -> None:
        async def replaced_in_time() -> bool:
            try:
                async with AsyncLease("job", 0.5, wait=60) as former, self.server.replace_async("job") as successor:
                    if self.outcome(former) == "lost":
                        return False
                    time.sleep(1)  # noqa: ASYNC251
                    await successor.put("report", "new")
                    outcomes.append(self.outcome(former))
            except (LeaseLost, RuntimeError):  # at the end of the block, or the machine stalled before the replacement
                pass
            return bool(outcomes)

        outcomes: list[str] = []
        eventually("a holder is replaced within its TTL", lambda: asyncio.run(replaced_in_time()))
        self.assertEqual(outcomes, ["held"])

    def test_a_successor_causes_no_warning_and_no_cancellation(self) -> None:
        async def work() -> None:
            async with AsyncLease("job", LONG):
                self.server.replace("job")
                async with self.server.replace_async("job"):
                    self.server.revoke("job")
                    async with AsyncLease("job", LONG) as last:
                        await last.put("report", "new")

        with warnings.catch_warnings(), self.assertLogs("fencepost") as logs:
            warnings.simplefilter("error", RuntimeWarning)
            self.assertRaises(LeaseLost, asyncio.run, work())
        self.assertEqual(self.server.client.get("report"), b"new")
        self.assertNotIn("lease that it holds", str(logs.output))

    def test_a_token_picks_one_holder_of_a_shared_lease(self) -> None:
        with Lease("pool", LONG, slots=3) as other, self.assertRaises(LeaseLost), Lease("pool", LONG, slots=3) as former:
            self.server.replace("pool", token=former.token)
            other.put("a", "fine")
            former.put("b", "late")
        self.assertEqual([self.server.client.get(key) for key in "ab"], [b"fine", None])

    def test_a_waiter_gets_the_lease_after_the_successor(self) -> None:
        def stand_by() -> None:
            with Lease("job", LONG, wait=120) as lease:
                tokens.append(lease.token)

        tokens: list[int] = []
        standby = threading.Thread(target=stand_by)
        with self.assertRaises(LeaseLost), Lease("job", LONG) as former:
            standby.start()
            with self.server.client.watch(start=former.token) as events:
                next(event for event in events if event.kind == "queued")
            tokens.append(self.server.replace("job").token)
            self.server.revoke("job")
            standby.join()
        self.assertEqual(len(tokens), 2)
        self.assertLess(*tokens)

    def test_a_name_that_nobody_holds_is_an_error(self) -> None:
        for fault in (self.server.revoke, self.server.replace):
            self.assertRaisesRegex(RuntimeError, 'nobody holds lease "jbo"', fault, "jbo")

    def test_a_holder_at_another_server_is_left_alone(self) -> None:
        with Lease("job", LONG) as first, testing.start() as second, self.assertRaises(LeaseLost), Lease("job", LONG):
            second.revoke("job")
            self.assertEqual(self.outcome(first), "held")

    def outcome(self, lease: Lease | AsyncLease) -> str:
        try:
            lease.check()
        except LeaseLost:
            return "lost"
        return "held"


class Isolation(FixtureTest):
    def test_the_developers_settings_reach_nobody(self) -> None:
        real, data = Node(self), self.directory()
        self.set_variables(FENCEPOST_ENDPOINTS=real.url, FENCEPOST_AUTH_TOKEN="secret", FENCEPOST_DATA_DIR=str(data))
        before = dict(os.environ)
        made_on_import = Client()

        for _ in range(2):
            with testing.start() as server:
                self.assertEqual({name for name in os.environ if name.startswith("FENCEPOST_")}, {"FENCEPOST_BIN", "FENCEPOST_ENDPOINTS"})
                self.assertIsNone(made_on_import.get("report"))
                with Lease("job", LONG) as lease:
                    lease.put("report", "mine")
                self.assertEqual(server.client.get("report"), b"mine")
                self.assertEqual(subprocess.check_output([os.environ["FENCEPOST_BIN"], "kv", "get", "report"]).strip(), b"mine")

        self.assertEqual((real.asked, list(data.iterdir()), dict(os.environ)), ([], [], before))

    def test_servers_may_stop_in_any_order(self) -> None:
        before = dict(os.environ)
        first, second = testing.start(self), testing.start(self)
        first.stop()
        self.assertEqual(os.environ["FENCEPOST_ENDPOINTS"], second.endpoint)
        second.stop()
        self.assertEqual(dict(os.environ), before)
        self.assertRaisesRegex(RuntimeError, "stopped", second.revoke, "job")

    def test_a_killed_test_leaves_nothing_behind(self) -> None:
        data = self.directory()
        code = "import fencepost.testing, sys; server = fencepost.testing.start(); print(flush=True); sys.stdin.read()"
        env = {**os.environ, "TMPDIR": str(data)}
        with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=env, start_new_session=True) as test:
            assert test.stdout
            test.stdout.readline()
            self.assertTrue(list(data.iterdir()))
            os.killpg(test.pid, signal.SIGKILL)
        eventually("the data is removed", lambda: not list(data.iterdir()))

    def test_a_missing_program_is_explained(self) -> None:
        empty = self.directory()
        for program, problem in [("", "not on the PATH"), (str(empty / "none"), "not a program")]:
            with mock.patch.dict(os.environ, PATH=str(empty), FENCEPOST_BIN=program):
                self.assertRaisesRegex(RuntimeError, problem + ".*make build.*FENCEPOST_BIN", testing.start)

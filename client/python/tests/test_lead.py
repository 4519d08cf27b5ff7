"""Client.lead and AsyncClient.lead. The conformance suite has their plain stops."""

import asyncio
import json
import unittest
import unittest.mock

from fencepost import AsyncClient, Client, GuardSetupError, LeaseLost, OutcomeUnknown, Refused, Unavailable

from .servers import Raw, ask, be_patient, real_node, reply


def refused(status, code=""):
    return Refused(status, {"code": code, "detail": "the token belongs to another principal"})


def group(*members):
    return ExceptionGroup("several", members)


class Blocking(unittest.TestCase):
    def setUp(self):
        self.name = self.id()
        self.tokens = []
        patch = unittest.mock.patch("fencepost._lead._MAX_PAUSE_SECONDS", 0)
        patch.start()
        self.addCleanup(patch.stop)

    def lead(self, job, endpoint=None, **options):
        return Client(endpoint or real_node()).lead(self.name, lambda lease: self.note(lease) or job(lease), ttl=600, **options)

    def note(self, lease):
        self.tokens.append(lease.token)

    def fail_once(self, error):
        def job(lease):
            if len(self.tokens) == 1:
                raise error
            return "second"

        self.tokens.clear()
        return self.lead(job)

    def test_it_returns_the_result_and_releases(self):
        def job(lease):
            return ask("/v1/leases/" + self.name)

        seen = self.lead(job, holder="me", slots=3, take=2, metadata={"at": "x"})
        self.assertEqual([(one["holder"], one["take"], one["metadata"]) for one in seen["holders"]], [("me", 2, {"at": "x"})])
        self.assertFalse(ask("/v1/leases/" + self.name)["held"])

    def test_it_logs_an_error_that_may_pass_and_tries_again(self):
        passing = LeaseLost("a"), Unavailable("b"), OutcomeUnknown("c"), refused(429, "too_many_requests"), refused(409, "token_not_issued"), refused(404)
        for error in passing:
            with self.subTest(repr(error)), self.assertLogs("fencepost") as logs:
                self.assertEqual(self.fail_once(error), "second")
                self.assertIn(f"WARNING:fencepost:the candidate for {self.name} tries again: {error}", logs.output)

    def test_any_other_error_passes_through(self):
        for error in ValueError(), GuardSetupError("a"), refused(403, "forbidden"), refused(409, "wrong_lease"), refused(404, "not_found"), refused(403):
            with self.subTest(repr(error)):
                with self.assertRaises(type(error)) as raised:
                    self.fail_once(error)
                self.assertIs(raised.exception, error)
                self.assertFalse(ask("/v1/leases/" + self.name)["held"])

    def test_a_group_counts_as_its_members(self):
        after_exit = Unavailable("the last write")
        after_exit.__context__ = SystemExit()
        wrapped = RuntimeError()
        wrapped.__cause__ = LeaseLost("a")
        for error in group(LeaseLost("a")), group(group(LeaseLost("a"), Unavailable("b")), refused(429, "too_many_requests")):
            with self.subTest(repr(error)), self.assertLogs("fencepost") as logs:
                self.assertEqual(self.fail_once(error), "second")
                self.assertIn(f"WARNING:fencepost:the candidate for {self.name} tries again: a", logs.output)
        for other in ValueError(), refused(403, "forbidden"), wrapped, after_exit:
            error = group(LeaseLost("a"), group(Unavailable("b"), other))
            with self.subTest(repr(other)):
                with self.assertRaises(type(error)) as raised:
                    self.fail_once(error)
                self.assertIs(raised.exception, error)

    def test_a_job_that_returns_after_a_loss_runs_again(self):
        def job(lease):
            if len(self.tokens) == 1:
                ask(f"/v1/leases/{self.name}/release", token=lease.token)
            return len(self.tokens)

        self.assertEqual(self.lead(job), 2)

    def test_a_failed_cleanup_does_not_undo_an_exit(self):
        def job(lease):
            if len(self.tokens) == 1:
                try:
                    raise SystemExit
                finally:
                    raise Unavailable("the last write")

        self.assertRaisesRegex(Unavailable, "the last write", self.lead, job)

    def test_a_new_cluster_is_told_by_its_id_and_gets_no_release(self):
        def answer(head):
            cluster = "new" if any(request.startswith(b"PUT") for request in node.requests) else "old"
            headers = f"Fencepost-Cluster: {cluster}\r\n"
            if head.startswith(b"PUT"):
                return reply(409, b'{"code": "wrong_lease"}', headers + "Content-Type: application/problem+json\r\n")
            return reply(200, json.dumps({"token": 7, "expires_in_ms": 600_000, "released": True}).encode(), headers)

        be_patient(self)
        node = Raw(self, answer)
        self.assertRaisesRegex(Refused, "wrong_lease", self.lead, lambda lease: lease.put("k", "v"), node.url)
        verbs = [request.split()[1].rpartition(b"/")[2] for request in node.requests if not request.startswith(b"GET")]
        self.assertEqual(verbs, [b"acquire", b"k", b"acquire", b"k", b"release"])


class WithAsyncio(Blocking):
    def lead(self, job, endpoint=None, **options):
        async def term(lease):
            self.note(lease)
            result = job(lease)
            return await result if asyncio.iscoroutine(result) else result

        async def main():
            async with AsyncClient(endpoint or real_node()) as client:
                return await client.lead(self.name, term, ttl=600, **options)

        return asyncio.run(main())

    def stop_with(self, cleanup):
        """Cancels a call whose job then awaits cleanup."""

        async def job(lease):
            self.note(lease)
            if len(self.tokens) > 1:
                return "it has campaigned again"
            asyncio.get_running_loop().call_soon(leading[0].cancel)
            try:
                await asyncio.sleep(120)
            except asyncio.CancelledError:
                await cleanup(lease)

        async def main():
            async with AsyncClient(real_node()) as client:
                leading.append(asyncio.create_task(client.lead(self.name, job, ttl=600)))
                return await leading[0]

        leading = []
        return asyncio.run(main())

    def test_a_loss_during_the_cleanup_does_not_undo_a_stop(self):
        async def last_write(lease):
            ask(f"/v1/leases/{self.name}/release", token=lease.token)
            await lease.put(self.name, "late")

        self.assertRaises(LeaseLost, self.stop_with, last_write)

    def test_a_loss_that_a_task_group_finds_does_not_end_the_call(self):
        async def job(lease):
            if len(self.tokens) > 1:
                return "second"
            ask(f"/v1/leases/{self.name}/release", token=lease.token)
            async with asyncio.TaskGroup() as loops:
                loops.create_task(asyncio.sleep(120))
                loops.create_task(lease.put(self.name, "late"))

        self.assertEqual(self.lead(job), "second")

    def test_a_job_that_swallows_the_stop_can_still_write(self):
        self.assertRaises(asyncio.CancelledError, self.stop_with, lambda lease: lease.put(self.name, "last"))
        self.assertEqual(Client(real_node()).get(self.name), b"last")
        self.assertFalse(ask("/v1/leases/" + self.name)["held"])


class WrongJobs(unittest.TestCase):
    def test_a_job_that_would_not_run_is_an_error(self):
        async def coroutine(lease):
            pass

        client = Client(real_node())
        for job in None, coroutine:
            self.assertRaisesRegex(TypeError, "plain function", client.lead, self.id(), job)
        self.assertRaisesRegex(TypeError, "coroutine function", asyncio.run, AsyncClient(real_node()).lead(self.id(), None))
        self.assertIsNone(client.read_lease(self.id()))
        unstarted = coroutine(None)
        self.addCleanup(unstarted.close)
        for result in unstarted, (step for step in "ab"):
            self.assertRaisesRegex(TypeError, "has not run", client.lead, self.id(), lambda lease, result=result: result, ttl=600)

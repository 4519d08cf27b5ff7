"""Signal handlers that raise, or use the client, at any point of a call."""

import contextlib
import gc
import itertools
import math
import os
import signal
import sys
import threading
import unittest

import pytest

import fencepost
from fencepost import Client, Lease, LeaseLost

from .servers import ask, be_patient, eventually, real_node, run_program

PACKAGE = os.path.dirname(fencepost.__file__)


class EachPoint:
    """Calls a handler at the start of one function of the package, as the interpreter does for a signal.
    Each use picks a function and caller that no earlier use has picked."""

    def __init__(self, handler):
        self.done = set()
        self.fired = False
        self._handler = handler

    def __enter__(self):
        self.fired = False
        sys.settrace(self._trace)

    def __exit__(self, *error):
        sys.settrace(None)

    def _trace(self, frame, event, argument):
        code = frame.f_code
        point = code, frame.f_back.f_code, frame.f_back.f_lineno
        if self.fired or point in self.done or not code.co_filename.startswith(PACKAGE):
            return
        if code.co_name == "__del__" or code is Lease.__exit__.__code__:  # no Python code can guard its own first instruction
            return
        if code.co_flags & 0x20:  # a generator, which the garbage collector may be closing
            return
        self.done.add(point)
        self.fired = True
        self._handler()


class Signals(unittest.TestCase):
    def setUp(self):
        be_patient(self)
        gc.collect()
        gc.disable()  # an exception in a finalizer would be ignored
        self.addCleanup(gc.enable)
        self.client, self.name = Client(real_node()), self.id()

    def handle(self, number, handler):
        self.addCleanup(signal.signal, number, signal.signal(number, handler))

    @pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # the exception may come before its first step
    def test_an_exception_at_any_point_leaks_nothing_and_is_not_swallowed(self):
        def handler():
            raise TimeoutError("from the handler")  # it is an OSError, like those of a socket

        points, lease = EachPoint(handler), Lease(self.name, ttl=600, client=self.client)
        for round_ in itertools.count():
            raised = False
            try:
                with points, lease:
                    lease.put(self.name, str(round_))
            except TimeoutError:
                raised = True
            self.assertEqual(raised, points.fired, round_)
            if not raised:
                break
            state = self.client.read_lease(self.name)  # also shows that no kept connection has a stale answer
            self.assertFalse(state and state.held, round_)
        self.assertEqual(self.client.get(self.name), str(round_).encode())
        self.assertGreater(round_, 50)

    def test_a_handler_can_use_the_client_at_any_point(self):
        lease = Lease(self.name, ttl=600, client=self.client)

        def handler():
            with contextlib.suppress(LeaseLost):
                lease.check()
            self.assertIsNone(self.client.get("absent"))

        points = EachPoint(handler)
        while points.fired or not points.done:
            with points, lease:
                lease.check()
        self.assertGreater(len(points.done), 50)

    def test_a_real_handler_that_checks_the_lease(self):
        program = """
            import signal, sys
            from fencepost import Lease

            with Lease(sys.argv[1], ttl=600) as lease:
                checks = []
                signal.signal(signal.SIGALRM, lambda *_: checks.append(lease.check()))
                signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
                while len(checks) < 100:
                    lease.check()
                    lease.check()
                lease.put(sys.argv[1], bytes(500_000))  # with system calls that the signals interrupt
                signal.setitimer(signal.ITIMER_REAL, 0)
            print("done")
        """
        self.assertEqual(run_program(program, self.name), "done")

    def test_the_timeout_of_an_alarm_ends_a_wait(self):
        def handler(number, frame):
            raise TimeoutError("from the handler")

        def interrupt():
            eventually("it waits", lambda: ask("/v1/leases/" + self.name)["queue_length"])
            signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

        self.handle(signal.SIGALRM, handler)
        ask(f"/v1/leases/{self.name}/acquire", holder="other", ttl_ms=120_000)
        with self.assertRaisesRegex(TimeoutError, "from the handler"):
            threading.Thread(target=interrupt).start()
            Lease(self.name, wait=math.inf, client=self.client).__enter__()
        self.assertEqual(ask("/v1/leases/" + self.name)["queue_length"], 0)

    def test_sigpipe_does_not_kill_a_program_that_has_restored_its_default(self):
        program = """
            import signal, socket
            from fencepost._runtime.blocking import Blocking, run
            from fencepost._runtime.descriptors import Priority
            from fencepost._http.socket import Socket, Timeout

            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            server = socket.create_server(("127.0.0.1", 0))
            sock, timeout = Socket(socket.AF_INET, Priority.NORMAL), Timeout(Blocking(), 120)
            run(sock.connect(server.getsockname(), timeout))
            server.accept()[0].close()
            for _ in range(3):
                run(sock.send(bytes(20 << 20), timeout))
            print("alive")
        """
        self.assertEqual(run_program(program), "alive")

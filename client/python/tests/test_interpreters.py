"""The client in subinterpreters."""

import unittest

from .servers import run_program


class Subinterpreters(unittest.TestCase):
    def test_each_form_is_refused_without_daemon_threads(self) -> None:
        program = """
            from concurrent.futures import InterpreterPoolExecutor
            import fencepost

            if __name__ == "__main__":
                with InterpreterPoolExecutor(1) as pool:
                    for form in "Client()", "AsyncClient()", "Lease('job')", "AsyncLease('job')":
                        print(pool.submit(exec, f"import fencepost; fencepost.{form}", {}).exception())
                    print(pool.submit(fencepost.Client().get, "key").exception())
        """
        self.assertEqual(run_program(program).count("which this subinterpreter forbids"), 5)

    def test_a_subinterpreter_like_that_of_mod_wsgi_holds_a_lease(self) -> None:
        program = """
            import _interpreters, os

            work = "import fencepost\\nwith fencepost.Lease('in a subinterpreter', 3600): print('held', flush=True)"
            _interpreters.exec(_interpreters.create("legacy"), work)
            os._exit(0)  # the subinterpreter still has daemon threads
        """
        self.assertEqual(run_program(program), "held")

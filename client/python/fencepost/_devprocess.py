"""Runs a node for fencepost.testing as a child process, `fencepost dev --control`.

The node takes control requests on its stdin, and answers on its stdout, with one line of JSON each."""

import contextlib
import json
import os
import selectors
import shutil
import subprocess
import tempfile
import threading
from typing import Any

_ANSWER_SECONDS = 120  # a timeout that ends a hung test; even a busy machine needs far less
_HOW_TO_GET_IT = (
    "Install fencepost, or run 'make build' in its sources. "
    "Then put the program on the PATH, or set FENCEPOST_BIN to its path."
)


def is_setting(variable: str) -> bool:
    """Reports whether the environment variable of this name could configure a client or a node."""
    return variable.startswith("FENCEPOST_") and variable != "FENCEPOST_BIN"


def _find_program() -> str:
    given = os.environ.get("FENCEPOST_BIN")
    if program := shutil.which(given or "fencepost"):
        return program
    problem = f"FENCEPOST_BIN is {given}, which is not a program" if given else "the program fencepost is not on the PATH"
    raise RuntimeError(f"{problem}. {_HOW_TO_GET_IT}")


class DevProcess:
    """The node's process. The node exits and removes its data when stop is called, or when this process exits."""

    def __init__(self) -> None:
        self.program = _find_program()
        self._lock = threading.Lock()  # held from sending a request until its answer is read
        self._files = contextlib.ExitStack()
        self._log = self._files.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        try:
            self._process = subprocess.Popen(
                [self.program, "dev", "--control", "--nodes", "1", "--port", "0", "-o", "json"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log,
                env={name: value for name, value in os.environ.items() if not is_setting(name)},
                start_new_session=True,  # so that the node can still clean up if our process group is killed
            )
        except OSError as e:
            self._files.close()
            raise RuntimeError(f"could not start {self.program}: {e}. {_HOW_TO_GET_IT}") from e
        assert self._process.stdin and self._process.stdout
        self._requests, self._answers = self._process.stdin, self._files.enter_context(self._process.stdout)
        try:
            self.endpoint: str = self._read()["endpoints"][0]  # the node's first line lists its URLs
        except BaseException:
            self.stop()
            raise

    def ask(self, op: str, name: str, token: int | None) -> Any:
        """Sends the operation op for the lease `name`, and returns the node's answer.

        op is "revoke", which takes the lease away, or "replace", which prepares its hand-over to a successor without
        telling the holder. token selects one holder, and None selects all."""
        request = json.dumps({"op": op, "name": name, "token": token or 0}).encode() + b"\n"
        with self._lock:
            if self._requests.closed:
                raise RuntimeError(f"{op}: the test's server has been stopped")
            with contextlib.suppress(BrokenPipeError):  # the node has exited, and _read raises an error with its log
                self._requests.write(request)
                self._requests.flush()
            answer = self._read()
        if "error" in answer:
            raise RuntimeError(f"{op}: {answer['error']}")
        return answer

    def stop(self) -> None:
        with contextlib.suppress(BrokenPipeError):
            self._requests.close()
        self._process.terminate()  # closing stdin is not enough: a forked child may keep the pipe open
        try:
            self._process.wait(_ANSWER_SECONDS)
        finally:
            self._process.kill()
            self._files.close()

    def _read(self) -> Any:
        """Returns the node's next line of JSON. Raises RuntimeError if the node has exited, or doesn't answer in time."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._answers, selectors.EVENT_READ)
            if not selector.select(_ANSWER_SECONDS):
                raise RuntimeError(f"{self.program} dev has not answered within {_ANSWER_SECONDS} seconds")
        if line := self._answers.readline():
            return json.loads(line)
        status = self._process.wait()
        self._log.seek(0)
        log = self._log.read().decode(errors="replace").strip()
        raise RuntimeError(f"{self.program} dev has exited with status {status}: {log}")

"""The token and the TLS context that requests are sent with, while their files are replaced."""

from __future__ import annotations

import contextlib
import ssl
import threading
from collections.abc import Mapping
from typing import Any

from .. import _limits as limits
from .._errors import log
from .._http.messages import Secret
from .._runtime.clock import monotonic
from .._runtime.driver import Driver
from .files import TLSFiles, TokenFile


def authorization(token: Secret) -> Mapping[str, str]:
    return {"Authorization": Secret("Bearer " + token)} if token else {}


class Credentials:
    """Only a node can tell that the file's token is half written, or newer than the node's permissions.
    So the last accepted token stands in while it is refused.

    Threads share it without a lock, which a fork could copy locked. A race costs at most an attempt."""

    def __init__(self, driver: Driver, token: Secret | TokenFile, tls: ssl.SSLContext | TLSFiles | None) -> None:
        self._driver, self._token, self._tls = driver, token, tls
        self._files = [source for source in (token, tls) if isinstance(source, (TokenFile, TLSFiles)) and source.rereadable]
        self._reader: threading.Thread | None = None
        self._read_at = monotonic()
        self._failures: dict[TokenFile | TLSFiles, int] = {}  # in a row
        self._accepted = self._refused = Secret("")  # the last token that a node knew; the file's, at the last 401
        self._refused_since: float | None = None  # the first 401 since a token was accepted, or the file changed
        self._fall_back_until = 0.0

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_reader": None}  # so that a Client can be passed to another process

    @property
    def tls(self) -> ssl.SSLContext | None:
        return self._tls.context if isinstance(self._tls, TLSFiles) else self._tls

    @property
    def token(self) -> Secret:
        if not isinstance(self._token, TokenFile):
            return self._token
        latest = self._token.token
        return self._accepted if latest == self._refused and monotonic() < self._fall_back_until else latest

    async def refresh(self, max_age: float = limits.REREAD_SECONDS, bound: float = limits.REREAD_SECONDS / 10) -> None:
        """Rereads the files if that is due. A file system can hang, so a thread reads, and is awaited only until the bound."""
        if not self._files:
            return
        if not (self._reader and self._reader.is_alive()) and monotonic() >= self._read_at + max_age:
            self._read_at, reader = monotonic(), threading.Thread(target=self._reload, name="fencepost reads files", daemon=True)
            with contextlib.suppress(RuntimeError):  # out of threads, or the interpreter exits
                reader.start()
            self._reader = reader
        while self._reader and self._reader.is_alive() and monotonic() < self._read_at + bound:
            await self._driver.sleep(0.001)

    def _reload(self) -> None:
        for file in self._files:
            try:
                file.reload()
                self._failures[file] = 0
            except (OSError, ValueError) as e:
                self._failures[file] = self._failures.get(file, 0) + 1
                if self._failures[file] == 2:  # not while it is being replaced
                    log.warning("a changed file can't be used, so its last good content stays in use: %s", e)

    async def note(self, token: Secret, status: int) -> None:
        """Takes the status of the answer to a request with this token."""
        if not isinstance(self._token, TokenFile):
            return
        if status == 401:
            await self.refresh(0.0, limits.REREAD_SECONDS)
            self._refuse(token, self._token)
        elif status in (200, 403, 404, 409, 412) and (token == self._token.token or self._accepted != self._token.token):
            self._accepted, self._refused_since = token, None

    def _refuse(self, token: Secret, file: TokenFile) -> None:
        latest, now = file.token, monotonic()
        if self._refused_since is None or latest != self._refused:
            self._refused_since = now
        if token == latest != self._accepted and self._accepted:
            if latest != self._refused or not self._fall_back_until:
                log.warning("the token in %s is refused, so the previous one is tried, too", file.path)
            self._fall_back_until = now + limits.REREAD_SECONDS
        else:
            self._fall_back_until = min(self._fall_back_until, now) if latest == self._refused else 0.0
        self._refused = latest

    def rotating(self, patience: float) -> bool:
        """Whether a 401 may be part of a rotation. A token that was wrong from the start is not."""
        since = self._refused_since
        known = isinstance(self._token, TokenFile) and (bool(self._accepted) or self._token.replaced)
        return known and (since is None or monotonic() < since + patience)

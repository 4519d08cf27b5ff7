"""Provides the auth token and the TLS context for each request, and follows changes of their files (C16, C17).

"Token" in this file means the auth token. A "rotation" is the replacement of the token in its file, and in the nodes'
permissions. The two don't change at the same moment, so a node may refuse a good token with 401 for a while."""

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
    """The current token and TLS context of one client.

    The token in the file may be half written, or newer than the nodes' permissions, and only a node's 401 shows that.
    So while the file's token is refused, the client falls back to the last token that was accepted.

    Threads share this object without a lock, because a fork could copy a lock while it is locked. A race costs at most
    one attempt."""

    def __init__(self, driver: Driver, token: Secret | TokenFile, tls: ssl.SSLContext | TLSFiles | None) -> None:
        self._driver, self._token, self._tls = driver, token, tls
        # The files to reread. A pipe is left out, because it can be read only once.
        self._files = [source for source in (token, tls) if isinstance(source, (TokenFile, TLSFiles)) and source.rereadable]
        self._reader: threading.Thread | None = None  # the thread that last reread the files
        self._read_at = monotonic()  # when it was started
        self._failures: dict[TokenFile | TLSFiles, int] = {}  # each file's consecutive failures to reload
        # _accepted is the last token that a node recognized. _refused is the token that was in the file at the last
        # 401.
        self._accepted = self._refused = Secret("")
        # When the current series of 401s began, or None. An accepted token ends the series, and a new token in the file
        # starts a new one.
        self._refused_since: float | None = None
        self._fall_back_until = 0.0  # until then, requests carry _accepted in place of _refused

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_reader": None}  # leave out the thread, so that a Client can be passed to another process

    @property
    def tls(self) -> ssl.SSLContext | None:
        return self._tls.context if isinstance(self._tls, TLSFiles) else self._tls

    @property
    def token(self) -> Secret:
        """The token for the next request: the configured one, or the last accepted one during a fallback."""
        if not isinstance(self._token, TokenFile):
            return self._token
        latest = self._token.token
        return self._accepted if latest == self._refused and monotonic() < self._fall_back_until else latest

    async def refresh(self, max_age: float = limits.REREAD_SECONDS, bound: float = limits.REREAD_SECONDS / 10) -> None:
        """Rereads the files if the last read began at least max_age seconds ago (by default one second).

        A file system can hang. So a thread does the reading, and this waits for the thread only until `bound` seconds
        after the thread's start."""
        if not self._files:
            return
        if not (self._reader and self._reader.is_alive()) and monotonic() >= self._read_at + max_age:
            self._read_at, reader = monotonic(), threading.Thread(target=self._reload, name="fencepost reads files", daemon=True)
            with contextlib.suppress(RuntimeError):  # no more threads can be started, or the interpreter is exiting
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
                if self._failures[file] == 2:  # a single failure may only mean that the file is being replaced
                    log.warning("a changed file can't be used, so its last good content stays in use: %s", e)

    async def note(self, token: Secret, status: int) -> None:
        """Records whether a node has accepted or refused a token. status is the HTTP status of a request that carried
        it."""
        if not isinstance(self._token, TokenFile):
            return
        if status == 401:
            await self.refresh(0.0, limits.REREAD_SECONDS)  # reread now and wait longer: the file may already have a new token
            self._refuse(token, self._token)
        # These statuses show that the node recognized the token. Record it as accepted if it is the file's token, or if
        # the file's token has not been accepted yet. So a late answer for an older token can't displace the file's.
        elif status in (200, 403, 404, 409, 412) and (token == self._token.token or self._accepted != self._token.token):
            self._accepted, self._refused_since = token, None

    def _refuse(self, token: Secret, file: TokenFile) -> None:
        """Records a 401 for token, and decides which token the next request carries."""
        latest, now = file.token, monotonic()
        if self._refused_since is None or latest != self._refused:
            self._refused_since = now
        # Fall back for a while if the refused token is the file's, and a different token has been accepted before.
        if token == latest != self._accepted and self._accepted:
            # Warn only for a new token in the file, or if this is the first fallback for this token.
            if latest != self._refused or not self._fall_back_until:
                log.warning("the token in %s is refused, so the previous one is tried, too", file.path)
            self._fall_back_until = now + limits.REREAD_SECONDS
        else:
            # End any fallback. If the file has a new token, reset the time to 0, so that the next fallback warns again.
            self._fall_back_until = min(self._fall_back_until, now) if latest == self._refused else 0.0
        self._refused = latest

    def rotating(self, patience: float) -> bool:
        """Reports whether a 401 may be due to a rotation, and so is worth a retry.

        That needs a token that has been accepted, or a token file that has changed: a token that was wrong from the
        start is no rotation. It also needs the 401s to have lasted for less than patience seconds."""
        since = self._refused_since
        # TokenFile.replaced is true once the file's token has changed.
        known = isinstance(self._token, TokenFile) and (bool(self._accepted) or self._token.replaced)
        return known and (since is None or monotonic() < since + patience)

"""A watch, over as many streams of server-sent events as it takes."""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import random
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any

from . import _limits as limits
from ._arguments import check_index
from ._cluster.calls import Call, Request, back_off
from ._cluster.nodes import Nodes
from ._errors import Compacted, NetworkError, Refused, TimedOut, Unavailable
from ._http.connection import Connection
from ._http.messages import document
from ._http.socket import Timeout
from ._runtime.clock import monotonic


@dataclasses.dataclass(frozen=True)
class Event:
    """Something that happened to a lease or a key."""

    index: int  # of its entry in the log, which may have several events
    kind: str  # such as "granted" or "put"
    name: str  # of the lease, or ""
    key: str  # or ""
    last: bool  # of its entry: a later watch can start at index + 1
    fields: Mapping[str, Any]  # the whole Event document of the HTTP API


class _Closed(Exception):
    pass


class Follower:
    """Keeps its place through broken streams, and through cancelled calls of next()."""

    def __init__(self, nodes: Nodes, prefix: str, kinds: Sequence[str], start: int, renewals: bool) -> None:
        kinds = [kinds] if isinstance(kinds, str) else list(kinds)
        if not all(isinstance(text, str) for text in (prefix, *kinds)):
            raise TypeError("prefix and kinds must be str")
        query = [("prefix", prefix), *(("kind", kind) for kind in kinds), ("renewals", "true" if renewals else "")]
        self._path = "/v1/watch?" + urllib.parse.urlencode([pair for pair in query if pair[1]])
        self._nodes = nodes
        self._done = start - 1 if check_index("start", start) else None  # all events up to this index have come
        self._entry = self._had = self._repeats = 0  # the last entry, how many of its events came, and how many will again
        self._events: collections.deque[Event] = collections.deque()
        self._stream: Connection | None = None
        self._heard = 0.0  # when the stream last said something
        self._begun = self._reading = self._closed = False

    async def begin(self) -> None:
        """Returns once no later event can be missed."""
        give_up = monotonic() + self._nodes.patience
        while not (self._begun or self._closed):
            await self._advance(give_up)

    async def next(self) -> Event | None:
        """None: the watch was closed."""
        give_up = monotonic() + self._nodes.patience
        while not (self._events or self._closed):
            await self._advance(give_up)
        return None if self._closed else self._events.popleft()

    def close(self) -> None:
        self._closed = True
        if not self._reading:  # else the reader closes the stream
            self._drop()

    async def _advance(self, give_up: float) -> None:
        """give_up is when the patience ends. It only counts until the watch has begun."""
        if self._reading:
            raise RuntimeError("two threads or tasks read one watch")
        self._reading = True
        try:
            with contextlib.suppress(_Closed):
                await self._read(self._stream or await self._open(give_up), give_up)
        finally:
            self._reading = False
            if self._closed:
                self._drop()

    async def _open(self, give_up: float) -> Connection:
        """Once the watch has begun, it sits out outages. Nodes keep different events, so each is asked before Compacted."""
        nodes, compacted = self._nodes, 0
        headers = {"Accept": "text/event-stream", **({} if self._done is None else {"Last-Event-ID": str(self._done)})}
        await nodes.await_lookups()
        while True:
            patience = None if self._begun else max(0.0, give_up - monotonic())
            request = Request("GET", self._path, headers=headers, stream=True, patience=patience, before=self._check_open)
            try:
                answer = await Call(nodes, request).run()
            except Compacted:
                compacted += 1
                if compacted >= len(nodes.all()):
                    raise
            except (Refused, Unavailable) as e:
                if not self._begun or isinstance(e, Refused) and e.code and e.status != 429:
                    raise
                nodes.waiters.get().warn("a watch is interrupted, and will resume", str(e))
                await nodes.driver.sleep(random.uniform(0.5, 1.5) * limits.CONNECT_SECONDS)
            else:
                self._stream, self._heard, self._repeats = answer.connection, monotonic(), self._had
                return answer.connection

    def _check_open(self) -> None:
        if self._closed:
            raise _Closed

    async def _read(self, stream: Connection, give_up: float) -> None:
        self._nodes.refresh()
        await self._nodes.credentials.refresh()
        if self._begun and stream.tls is not self._nodes.credentials.tls:  # its CA may have been removed
            self._drop()
            return
        body = stream.response.body
        try:
            if b"\n\n" not in body:
                await stream.read(Timeout(stream.driver, limits.PROBE_SECONDS))  # so that close() is noticed
                self._heard = monotonic()
            *messages, body[:] = bytes(body).split(b"\n\n")
            for message in messages:
                self._take({name: value.strip() for name, _, value in (line.partition(b":") for line in message.split(b"\n"))})
        except NetworkError as e:
            silent = isinstance(e, TimedOut)
            if not silent or monotonic() >= self._heard + limits.SILENCE_SECONDS:
                self._nodes.failed(stream.address, limits.SILENCE_SECONDS if silent else 0.0)
                self._drop()
                if not (self._begun or self._closed) and monotonic() >= give_up:
                    raise Unavailable(f"GET {self._path}: the stream broke before its first message: {stream.address}: {e}") from e
                await back_off(self._nodes)

    def _take(self, message: Mapping[bytes, bytes]) -> None:
        """Only the last event of an entry has an id, so a new stream repeats an entry that was cut."""
        position, fields = message.get(b"id"), document(message.get(b"data", b""))
        if message.get(b"event") == b"compacted":
            raise NetworkError("the watch fell behind")  # another node may keep more
        if position is not None and not position.isdigit() or b"data" in message and not isinstance(fields.get("index"), int):
            raise NetworkError("the stream is not fencepost's")
        if fields and (self._done is None or fields["index"] > self._done):
            if fields["index"] != self._entry:
                self._entry, self._had, self._repeats = fields["index"], 0, 0
            if self._repeats:
                self._repeats -= 1
            else:
                self._had += 1
                self._events.append(Event(self._entry, fields.get("kind", ""), fields.get("name", ""), fields.get("key", ""), bool(position), fields))
        if position:
            self._done = max(self._done or 0, int(position))
        self._begun = self._done is not None

    def _drop(self) -> None:
        stream, self._stream = self._stream, None
        if stream:
            stream.close()

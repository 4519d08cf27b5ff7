"""Implements a watch for both Watch and AsyncWatch.

A node sends the events as a "stream" of server-sent events. If the stream breaks, the Follower opens another one at any
node, and resumes without missing or repeating an event (C13). Its position is the index of a log entry, and one entry
can have several events. A watch has "begun" once a message has arrived and the position is known.

Nodes is the client's view of the cluster, and a Call sends a Request to its nodes with all retries."""

import collections
import contextlib
import dataclasses
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any

from . import _limits as limits
from ._arguments import check_index
from ._cluster.calls import Call, Request, back_off
from ._cluster.causes import Causes
from ._cluster.nodes import Nodes
from ._cluster.streams import Closed, Message, Stream, is_final, pause_after
from ._errors import Compacted, NetworkError, Refused, Unavailable
from ._http.messages import document
from ._runtime.clock import monotonic


@dataclasses.dataclass(frozen=True)
class Event:
    """Something that happened to a lease or a key."""

    index: int  # the index of its log entry; one entry may have several events
    kind: str  # such as "granted" or "put"
    name: str  # the lease's name, or ""
    key: str  # the key's name, or ""
    last: bool  # True for the last event of its entry: a later watch can then start at index + 1
    fields: Mapping[str, Any]  # the event's whole JSON, which the HTTP API calls an Event


class Follower:
    """Reads the events of one watch. It keeps its position when a stream breaks, and when a call of next() is
    cancelled."""

    def __init__(self, nodes: Nodes, prefix: str, kinds: Sequence[str], start: int, renewals: bool) -> None:
        kinds = [kinds] if isinstance(kinds, str) else list(kinds)
        if not all(isinstance(text, str) for text in (prefix, *kinds)):
            raise TypeError("prefix and kinds must be str")
        query = [("prefix", prefix), *(("kind", kind) for kind in kinds), ("renewals", "true" if renewals else "")]
        self._path = "/v1/watch?" + urllib.parse.urlencode([pair for pair in query if pair[1]])
        self._nodes = nodes
        self._causes = Causes(nodes)
        # The position: all events up to this index have been received. With start=0, which means "from now", it is None
        # until the node reports it. check_index validates start and returns it.
        self._done = start - 1 if check_index("start", start) else None
        # These three skip the duplicates when a stream resumes in the middle of an entry. _entry is the index of the
        # latest entry. _had is how many of its events have been received. _repeats is how many of those the current
        # stream has yet to send again.
        self._entry = self._had = self._repeats = 0
        self._events: collections.deque[Event] = collections.deque()  # received, and not yet returned by next
        self._stream: Stream | None = None
        self._begun = self._reading = self._closed = False  # _reading: a thread or task is in _advance

    async def begin(self) -> None:
        """Returns once the watch has begun, so that no later event can be missed."""
        give_up = monotonic() + self._nodes.patience
        while not (self._begun or self._closed):
            await self._advance(give_up)

    async def next(self) -> Event | None:
        """Waits for the next event, and returns it. Returns None once the watch is closed."""
        give_up = monotonic() + self._nodes.patience
        while not (self._events or self._closed):
            await self._advance(give_up)
        return None if self._closed else self._events.popleft()

    def close(self) -> None:
        self._closed = True
        if not self._reading:  # otherwise the thread or task that is reading closes the stream
            self._drop()

    async def _advance(self, give_up: float) -> None:
        """Reads once from the stream, which it opens first if necessary.

        give_up is the monotonic time at which the patience ends. It applies only until the watch has begun."""
        if self._reading:
            raise RuntimeError("two threads or tasks read one watch")
        self._reading = True
        try:
            with contextlib.suppress(Closed):
                await self._read(self._stream or await self._open(give_up), give_up)
        finally:
            self._reading = False
            if self._closed:
                self._drop()

    async def _open(self, give_up: float) -> Stream:
        """Opens a stream that resumes at the current position. Once the watch has begun, it retries through any outage.

        Nodes differ in which old events they still have, so it raises Compacted only after as many such answers as
        there are nodes."""
        nodes, compacted = self._nodes, 0
        headers = {"Accept": "text/event-stream", **({} if self._done is None else {"Last-Event-ID": str(self._done)})}
        await nodes.await_lookups()
        while True:
            patience = None if self._begun else max(0.0, give_up - monotonic())  # None: the client's full patience
            request = Request("GET", self._path, headers=headers, stream=True, patience=patience, before=self._check_open)
            try:
                answer = await Call(nodes, request, self._causes).run()
            except Compacted:
                compacted += 1
                if compacted >= len(nodes.all()):
                    raise
            except (Refused, Unavailable) as e:
                if not self._begun or is_final(e):  # before the watch has begun, all these errors are final
                    raise
                await pause_after(nodes, "a watch is interrupted, and will resume", self._causes)
            else:
                self._stream = Stream(nodes, answer.connection, limits.SILENCE_SECONDS, self._causes)
                self._repeats = self._had
                return self._stream

    def _check_open(self) -> None:
        if self._closed:
            raise Closed

    async def _read(self, stream: Stream, give_up: float) -> None:
        """Waits briefly for data, and processes the complete messages. It closes a stream that has broken or is silent
        for too long."""
        if self._begun and stream.has_old_tls():
            self._drop()
            return
        try:
            for message in await stream.read():
                self._take(message)
        except NetworkError as e:
            stream.blame_node(e)
            self._drop()
            if not (self._begun or self._closed) and monotonic() >= give_up:
                raise Unavailable(f"GET {self._path}: the stream broke before its first message: {self._causes}") from e
            await back_off(self._nodes)

    def _take(self, message: Message) -> None:
        """Processes one server-sent message, given as its fields. It queues the event, unless that is a duplicate.

        Only the last event of an entry has an id, from which a stream can resume. So if a stream breaks in the middle
        of an entry, the next stream repeats that entry's first events."""
        position, fields = message.get(b"id"), document(message.get(b"data", b""))
        if message.get(b"event") == b"compacted":
            raise NetworkError("the watch fell behind")  # reconnect: another node may still have the events
        # A node's id is a number, and its data has an index.
        if position is not None and not position.isdigit() or b"data" in message and not isinstance(fields.get("index"), int):
            raise NetworkError("the stream is not fencepost's")
        if fields and (self._done is None or fields["index"] > self._done):  # an event beyond our position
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
            stream.connection.close()

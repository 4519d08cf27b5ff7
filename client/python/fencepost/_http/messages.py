"""Encodes HTTP/1.1 requests, and parses responses incrementally.

The standard library's parser can't be used, because it can only read from a blocking file."""

import functools
import json
import re
from collections.abc import Generator, Mapping
from typing import Any

from .. import _limits as limits
from .._errors import NetworkError
from .endpoints import Endpoint

_MAX_LINE_BYTES = 1 << 16
_MAX_HEADERS = 100
_MAX_INTERIM_ANSWERS = 1000  # the most 1xx responses before the final one


class Secret(str):
    """A string whose repr hides it, so that a traceback with local variables doesn't show it."""

    def __repr__(self) -> str:
        return "<secret>"


class _Request(bytes):
    def __repr__(self) -> str:
        return "<request>"  # hide the bytes, which contain the auth token


def request(endpoint: Endpoint, method: str, path: str, headers: Mapping[str, str], body: bytes) -> bytes:
    """Returns the bytes of a request."""
    length = {} if method == "GET" else {"Content-Length": str(len(body))}
    fields = {"Host": endpoint.authority, "Accept-Encoding": "identity", **length, **headers}
    # endpoint.authority is the URL's host and port, and endpoint.prefix is its path, if any.
    lines = (f"{name}: {value}\r\n" for name, value in fields.items())
    return _Request(f"{method} {endpoint.prefix}{path} HTTP/1.1\r\n{''.join(lines)}\r\n".encode() + body)


def document(text: bytes | bytearray) -> Mapping[str, Any]:
    """Parses a JSON object. It returns {} for anything else, such as the answer of a server that is not fencepost."""
    try:
        parsed = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}


class Response:
    """A response that is parsed as feed receives its bytes. The reader of an event stream removes from body what it has
    processed."""

    def __init__(self) -> None:
        self.status = 0  # 0 until all headers have arrived
        self.headers: dict[str, str] = {}  # the names are in lower case
        self.body = bytearray()
        # begun: some bytes have arrived. complete: the whole response has. keep_alive: the connection can be reused.
        self.begun = self.complete = self.keep_alive = False
        self._input = bytearray()  # received bytes that are not parsed yet
        self._ends_with_connection = False  # the body has no length, and ends when the connection is closed
        self._parser = self._parse()

    @functools.cached_property
    def document(self) -> Mapping[str, Any]:
        return document(self.body)

    def feed(self, data: bytes) -> None:
        """Parses the next bytes. b"" means that the connection was closed. Raises NetworkError for an invalid or
        truncated response."""
        if data:
            self.begun = True
            self._input += data
            next(self._parser, None)
        elif self._ends_with_connection:
            self.complete = True
        else:
            raise NetworkError("the answer broke off" if self.begun else "the connection was closed without an answer")
        if len(self.body) > limits.MAX_ANSWER_BYTES:
            raise NetworkError(f"the answer has more than {limits.MAX_ANSWER_BYTES} bytes")

    def _parse(self) -> Generator[None]:
        """Parses the response. Like the generators below, it yields whenever it needs more input, and feed resumes it."""
        for _ in range(_MAX_INTERIM_ANSWERS):
            version, status = _match(r"HTTP/1\.([01]) ([1-9]\d\d)\b.*", (yield from self._line()))
            headers = yield from self._fields()
            if int(status) >= 200:
                self.status, self.headers = int(status), headers
                break
        else:
            raise NetworkError(f"the answer has more than {_MAX_INTERIM_ANSWERS} status lines")
        self.keep_alive = version == "1" and "close" not in headers.get("connection", "").lower()
        if "chunked" in headers.get("transfer-encoding", "").lower():
            # Each chunk is a line with its size in hex, the data, and a line break. A size of 0 ends the body.
            while size := int(_match(r"([0-9a-fA-F]{1,15})\s*(?:;.*)?", (yield from self._line()))[0], 16):
                yield from self._copy(size)
                _match("", (yield from self._line()))
            yield from self._fields()  # skip the trailers
        elif self.status in (204, 304):  # these never have a body
            pass
        elif "content-length" in headers:
            yield from self._copy(int(_match(r"(\d{1,18})", headers["content-length"])[0]))
        else:
            self._ends_with_connection, self.keep_alive = True, False
            yield from self._copy(1 << 62)  # no limit: copy until the connection is closed
        if self._input:  # extra bytes follow the response, so the connection can't be reused
            self.keep_alive = False
        self.complete = True

    def _fields(self) -> Generator[None, None, dict[str, str]]:
        """Parses header lines up to the next empty line."""
        fields: dict[str, str] = {}
        for _ in range(_MAX_HEADERS + 1):
            line = yield from self._line()
            if not line:
                return fields
            name, _colon, value = line.partition(":")
            fields[name.lower()] = value.strip(" \t")
        raise NetworkError(f"the answer has more than {_MAX_HEADERS} headers")

    def _line(self) -> Generator[None, None, str]:
        while (end := self._input.find(b"\n", 0, _MAX_LINE_BYTES)) < 0:
            if len(self._input) >= _MAX_LINE_BYTES:
                raise NetworkError(f"the answer has a line of more than {_MAX_LINE_BYTES} bytes")
            yield
        line = self._input[:end].rstrip(b"\r").decode(errors="replace")
        del self._input[: end + 1]
        return line

    def _copy(self, size: int) -> Generator[None]:
        """Moves the next size bytes of the input to the body."""
        while size:
            if not self._input:
                yield
            part = self._input[:size]
            del self._input[:size]
            self.body += part
            size -= len(part)


def _match(pattern: str, text: str) -> tuple[str, ...]:
    """Returns the groups of pattern, which must match the whole text. Otherwise it raises NetworkError."""
    if match := re.fullmatch(pattern, text, re.ASCII):
        return match.groups()
    raise NetworkError("the answer is not HTTP")

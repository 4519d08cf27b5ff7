"""The value of the key NAME/once. All clients share it, so this must agree with client/oncerecord.go."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Mapping
from datetime import date, datetime, timezone
from typing import Any

from .._http.messages import document

MAX_VALUES = 200
MAX_VALUE_BYTES = 128

# The states of a run.
TRYING = "trying"  # does not count: it is running, or has failed
DONE = "done"
STARTED = "started"  # counts whatever became of it: at most once

_RFC3339 = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:[.,](\d+))?(Z|[+-]\d\d:\d\d)", re.ASCII)


class Record:
    """The runs that count, oldest first."""

    def __init__(self, stored: bytes | None) -> None:
        """Raises ValueError."""
        fields = {"runs": []} if stored is None else document(stored)
        runs = fields.get("runs")
        # A full record drops its oldest value. This is the greatest dropped value that begins with a date, or "".
        forgotten = fields.get("forgotten")
        self.forgotten = "" if forgotten is None else forgotten
        if not (isinstance(runs, list) and (runs or stored is None) and all(map(_valid, runs)) and isinstance(self.forgotten, str)):
            raise ValueError("it has no valid list of runs")
        self._runs: list[Mapping[str, Any]] = [run for run in runs if run["state"] != TRYING]

    def find(self, value: str) -> Mapping[str, Any] | None:
        """The run for a value, or for "" that of the last period."""
        return next((run for run in self._runs if _comparable(run.get("value") or "") == _comparable(value)), None)

    def forgot(self, value: str) -> bool:
        """Whether a value may have been dropped. Only of dates is the order known."""
        return _begins_with_date(value) and _comparable(value) <= self.forgotten

    def encode_with(self, run: Mapping[str, Any]) -> bytes:
        """The record after one more run. An attempt replaces nothing."""
        runs, forgotten = list(self._runs), self.forgotten
        values = [old for old in runs if old.get("value")]
        if run["state"] != TRYING and not run.get("value"):
            runs = values
        elif run["state"] != TRYING and len(values) >= MAX_VALUES:
            runs.remove(values[0])
            dropped = _comparable(values[0]["value"])
            if _begins_with_date(dropped) and dropped < _comparable(run["value"]):  # a date mistyped into the future must not block all others
                forgotten = max(forgotten, dropped)
        return json.dumps({"runs": [*runs, run], **({"forgotten": forgotten} if forgotten else {})}, separators=(",", ":")).encode()


def parse_time(text: object) -> datetime:
    """Reads RFC 3339, which datetime.fromisoformat can't before Python 3.11. Raises ValueError."""
    if not isinstance(text, str) or not (match := _RFC3339.fullmatch(text)):
        raise ValueError(f"{text!r} is not a time")
    try:
        return datetime.fromisoformat(f"{match[1]}.{match[2] or '':0<6.6}{match[3].replace('Z', '+00:00')}").astimezone(timezone.utc)
    except OverflowError as e:
        raise ValueError(f"{text!r} is out of range") from e


def _valid(run: object) -> bool:
    if not isinstance(run, dict) or run.get("state") not in (TRYING, DONE, STARTED):
        return False
    parse_time(run.get("started"))
    if run.get("period"):
        parse_time(run["period"])
    return isinstance(run.get("value") or "", str) and bool(run.get("period")) != bool(run.get("value"))


def _comparable(value: str) -> str:
    """Spells an instant the same way in every time zone."""
    if match := _RFC3339.fullmatch(value):
        with contextlib.suppress(ValueError):
            return parse_time(value).isoformat()[:19] + f".{match[2] or '':.9}".rstrip("0").rstrip(".") + "Z"
    return value


def _begins_with_date(value: str) -> bool:
    try:
        return date.fromisoformat(value[:10]).isoformat() == value[:10]
    except ValueError:
        return False

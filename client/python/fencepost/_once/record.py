"""Reads and writes a job's record: the JSON value of the key NAME/once, which lists the runs of a job of once().

Each run is either for a period or for a value (a string, such as a date). A run "counts" if the job need not run again
for that period or value. The record keeps the run of the last period, and the runs of the last MAX_VALUES values.

docs/reference/job-record.md defines the format. All clients share it, so this must agree with client/oncerecord.go."""

import contextlib
import json
import re
from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import Any

from .._http.messages import document

MAX_VALUES = 200
MAX_VALUE_BYTES = 128  # the longest value that a job can run once for

# The states of a run.
TRYING = "trying"  # the run is in progress or has failed; it doesn't count
DONE = "done"  # the run has succeeded; it counts
STARTED = "started"  # an at-most-once run has started; it counts whatever its result

_RFC3339 = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:[.,](\d+))?(Z|[+-]\d\d:\d\d)", re.ASCII)


class Record:
    """A parsed record. It keeps only the runs that count, oldest first."""

    def __init__(self, stored: bytes | None) -> None:
        """Parses the key's value, which is None if the key doesn't exist. Raises ValueError if the record is damaged."""
        fields = {"runs": []} if stored is None else document(stored)  # document returns {} for anything but a JSON object
        runs = fields.get("runs")
        # A full record drops its oldest value. This is the greatest dropped value that begins with a date, or "".
        forgotten = fields.get("forgotten")
        self.forgotten = "" if forgotten is None else forgotten
        # The runs must be a list of valid runs, which may be empty only if the key doesn't exist.
        if not (isinstance(runs, list) and (runs or stored is None) and all(map(_valid, runs)) and isinstance(self.forgotten, str)):
            raise ValueError("it has no valid list of runs")
        self._runs: list[Mapping[str, Any]] = [run for run in runs if run["state"] != TRYING]

    def find(self, value: str) -> Mapping[str, Any] | None:
        """Returns the run that counts for value, or None. If value is "", it returns the run of the last period."""
        return next((run for run in self._runs if _comparable(run.get("value") or "") == _comparable(value)), None)

    def forgot(self, value: str) -> bool:
        """Reports whether a run for value may have been dropped from the record.

        Only values that begin with a date have a known order, so the answer for any other value is False."""
        return _begins_with_date(value) and _comparable(value) <= self.forgotten

    def encode_with(self, run: Mapping[str, Any]) -> bytes:
        """Returns the record's JSON with run appended.

        A run that counts for a period replaces the previous period's run. One that counts for a value drops the oldest
        value if the record is full. A run in the state TRYING replaces nothing."""
        runs, forgotten = list(self._runs), self.forgotten
        values = [old for old in runs if old.get("value")]  # the runs for values, as opposed to periods
        if run["state"] != TRYING and not run.get("value"):
            runs = values  # drop the previous period's run
        elif run["state"] != TRYING and len(values) >= MAX_VALUES:
            runs.remove(values[0])
            dropped = _comparable(values[0]["value"])
            # Advance `forgotten` only to a date before the new value. Otherwise a date that was mistyped into the
            # future would make all earlier dates look forgotten, and once() would refuse them.
            if _begins_with_date(dropped) and dropped < _comparable(run["value"]):
                forgotten = max(forgotten, dropped)
        return json.dumps({"runs": [*runs, run], **({"forgotten": forgotten} if forgotten else {})}, separators=(",", ":")).encode()


def parse_time(text: object) -> datetime:
    """Parses an RFC 3339 time into UTC, or raises ValueError. datetime.fromisoformat alone accepts other forms too."""
    if not isinstance(text, str) or not _RFC3339.fullmatch(text):
        raise ValueError(f"{text!r} is not a time")
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except OverflowError as e:
        raise ValueError(f"{text!r} is out of range") from e


def _valid(run: object) -> bool:
    """Reports whether run is a valid JSON object of a run. For an invalid time, it raises ValueError instead."""
    if not isinstance(run, dict) or run.get("state") not in (TRYING, DONE, STARTED):
        return False
    parse_time(run.get("started"))
    if run.get("period"):
        parse_time(run["period"])
    # A run has either a period or a value, and not both.
    return isinstance(run.get("value") or "", str) and bool(run.get("period")) != bool(run.get("value"))


def _comparable(value: str) -> str:
    """Returns value in UTC if it is an RFC 3339 time, so that equal instants compare equal. Other values are returned
    unchanged."""
    if match := _RFC3339.fullmatch(value):
        with contextlib.suppress(ValueError):
            # Join the time up to the seconds, the fraction (at most nine digits, without trailing zeros), and "Z".
            return parse_time(value).isoformat()[:19] + f".{match[2] or '':.9}".rstrip("0").rstrip(".") + "Z"
    return value


def _begins_with_date(value: str) -> bool:
    try:
        return date.fromisoformat(value[:10]).isoformat() == value[:10]
    except ValueError:
        return False

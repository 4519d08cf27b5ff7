"""A job that several machines start, and that runs once in each period, or once for each value."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import inspect
import re
import zoneinfo
from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta, timezone, tzinfo
from time import monotonic
from typing import Any

from .. import _keys
from .._arguments import check_name, check_seconds
from .._client.lease import BaseLease
from .._cluster.calls import Call, Request
from .._cluster.nodes import Nodes
from .._errors import Error, LeaseLost, NotRecorded, OutcomeUnknown, Refused, Unavailable
from .periods import Calendar
from .record import DONE, MAX_VALUE_BYTES, MAX_VALUES, STARTED, TRYING, Record, parse_time

_JOB_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_MAX_KEY_BYTES = 512
_MAX_RECORD_SECONDS = 300.0


@dataclasses.dataclass(frozen=True)
class Run:
    """The run that counts for a period or a value."""

    ran: bool  # here, and not in an earlier call or on another machine
    period: datetime | None  # when it began, in UTC
    value: str
    started: datetime  # by the clock of its machine
    holder: str
    token: int


def now() -> datetime:
    return datetime.now(timezone.utc)


class Turn:
    """One machine's attempt at a run. It reads the clock first, so the period does not depend on the wait for the lease."""

    def __init__(
        self, nodes: Nodes, name: str, per: float | timedelta | None, zone: str | tzinfo | None, value: str | None, at_most_once: bool, job_name: str | None
    ) -> None:
        check_name(name)
        self._nodes, self._name, self._key = nodes, name, _record_key(name, job_name)
        self._calendar, self._value, self._at_most_once = _calendar(per, zone, value), value or "", at_most_once
        self._asked = now()
        self._record, self._version, self._size = Record(None), 0, 0  # of the key
        self._fields: Mapping[str, Any] = {}  # of the run, as in the record
        self._ran = self._settled = False

    def patience(self) -> float:
        """How long to wait for another machine's run. That limits how many waiters pile up behind a job that hangs."""
        return (self._calendar.length if self._calendar else timedelta(days=1)).total_seconds()

    def run(self) -> Run:
        run = self._fields
        period = parse_time(run["period"]) if run.get("period") else None
        return Run(self._ran, period, run.get("value") or "", parse_time(run["started"]), run.get("holder", ""), run.get("token", 0))

    async def due(self) -> bool:
        """Needs no lease. Only False is final."""
        await self._read()
        last = self._record.find(self._value)
        mine = {"value": self._value}
        if self._calendar:
            times = (parse_time(last["period"]), parse_time(last["started"])) if last else None
            if last and times and self._calendar.ahead(times, now()):
                raise Error(
                    f"key {self._key} has a run in the future: {last.get('holder')} started it at {last['started']}, and here it is "
                    f"{now():%Y-%m-%dT%H:%M:%SZ}. Correct the wrong clock; if it was that machine's, delete the key"
                )
            period, due = self._calendar.due(self._asked, times)
            mine = {"period": period.isoformat()}
        elif (due := last is None) and self._record.forgot(self._value):
            raise Error(
                f"can't tell whether {self._name} has run for {self._value}: "
                f"key {self._key} has the last {MAX_VALUES} values, and none up to {self._record.forgotten}"
            )
        self._fields = last if last and not due else {**mine, "started": self._asked.isoformat()}
        self._settled = not due
        return due

    async def begin(self, lease: BaseLease) -> bool:
        """Is due() under the lease. If the job is due, a write has shown that its run can be recorded."""
        if not await self.due():
            return False
        self._fields = {**self._fields, "holder": lease._terms.holder_label(), "token": lease.token, "state": STARTED if self._at_most_once else TRYING}
        size = self._size
        try:
            self._version = await lease._write(self._put(self._fields))
        except OutcomeUnknown as e:
            if self._at_most_once:
                raise OutcomeUnknown(f"the run of {self._name} may count as started, and then no machine makes it: {e}") from e
            raise
        if not self._at_most_once and self._size > size:  # the quota counts a write on top of the value that it replaces
            self._version = await lease._write(self._put(self._fields))
        lease.check()
        self._ran = True
        return True

    async def record(self, lease: BaseLease, extend: bool) -> None:
        """Records that the job has succeeded. With extend, it outlasts the patience while the lease is held."""

        async def write() -> None:
            await Call(self._nodes, request).run()
            self._settled = True

        lease.check()
        if self._at_most_once:
            self._settled = True
            return
        request = self._put({**self._fields, "state": DONE})
        request.headers = {**request.headers, "Fencing-Guard": "latest"}  # accepted until somebody else has the lease
        request.awaits_route = True
        give_up = monotonic() + _MAX_RECORD_SECONDS
        try:
            try:
                await self._nodes.driver.finish(write)
            except (Unavailable, OutcomeUnknown) as outage:
                if not extend:
                    raise
                await self._repeat(request, outage, lease, give_up)
        except Error as e:
            raise NotRecorded(f"the run of {self._name} may not be recorded, so it may be repeated: {e}") from e

    async def _repeat(self, request: Request, outage: Error, lease: BaseLease, give_up: float) -> None:
        """Sends the record again under its Idempotency-Key. Unlike the first call, this one can be cancelled."""
        call = Call(self._nodes, dataclasses.replace(request, patience=give_up - monotonic(), before=lease.check))
        call.unknown = isinstance(outage, OutcomeUnknown)
        try:
            await call.run()
        except (LeaseLost, asyncio.CancelledError):
            lost = lease._loss()
            if not lost:
                raise
            raise (OutcomeUnknown(f"no answer has come: {lost}") if call.unknown else outage) from lost
        self._settled = True

    @contextlib.contextmanager
    def settling(self) -> Iterator[None]:
        """Ignores a loss of the lease after the run is settled."""
        try:
            yield
        except LeaseLost:
            if not self._settled:
                raise

    async def _read(self) -> None:
        entry = await _keys.read(self._nodes, self._key)
        if entry and entry.lease not in ("", self._name):
            detail = f"{self._name} can't record its runs in {self._key}, which belongs to lease {entry.lease}"
            raise Refused(412, {"code": "wrong_lease", "detail": detail})
        try:
            self._record = Record(entry.value if entry else None)
        except ValueError as e:
            raise Error(f"key {self._key} is no record of runs, so delete it or give the job another name: {e}") from e
        self._version, self._size = (entry.version, len(entry.value)) if entry else (0, 0)

    def _put(self, run: Mapping[str, Any]) -> Request:
        value = self._record.encode_with(run)
        self._size = len(value)
        request = _keys.put(run["token"], self._key, value, self._version)
        request.headers = {**request.headers, "Content-Type": "application/json"}
        return request


def check_has_run(result: object) -> None:
    """Calling a generator function runs none of its code, so that call must not be recorded as a run."""
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("job has returned a generator, so it has not run: remove its yield")


def _record_key(name: str, job_name: str | None) -> str:
    if job_name is None:
        return name + "/once"
    if not isinstance(job_name, str):
        raise TypeError(f"job_name must be str, not {type(job_name).__name__}")
    if not _JOB_NAME.fullmatch(job_name) or job_name == "once":  # NAME/once/once is the record of the lease NAME/once
        raise ValueError(f'job_name is {job_name!r}: use 1 to 64 characters of A-Z a-z 0-9 . _ -, beginning with a letter or digit, and not "once"')
    key = name + "/once/" + job_name
    if len(key.encode()) > _MAX_KEY_BYTES:
        raise ValueError(f"the key of the job's record has {len(key.encode())} bytes, and the limit is {_MAX_KEY_BYTES}: shorten the lease's name or job_name")
    return key


def _calendar(per: float | timedelta | None, zone: str | tzinfo | None, value: str | None) -> Calendar | None:
    """Checks the arguments of once(). None: it runs for a value."""
    if value is not None and not isinstance(value, str):
        raise TypeError(f"value must be str, not {type(value).__name__}")
    if (per is None) == (not value):
        raise ValueError("give either per or a value to run once for")
    if per is None:
        if zone is not None:
            raise ValueError("a time zone needs a period")
        if value and len(value.encode()) > MAX_VALUE_BYTES:
            raise ValueError(f"the value to run once for has {len(value.encode())} bytes of UTF-8, and the limit is {MAX_VALUE_BYTES}")
        if value and re.search(r"[\x00-\x1f\x7f-\x9f]", value):
            raise ValueError("a value to run once for must not have control characters")
        return None
    seconds = per.total_seconds() if isinstance(per, timedelta) else check_seconds("per", per)
    if not 1 <= seconds <= 100 * 366 * 86400:
        raise ValueError(f"a period is between a second and 100 years, not {per}")
    if isinstance(zone, str):
        try:
            zone = zoneinfo.ZoneInfo(zone)
        except (zoneinfo.ZoneInfoNotFoundError, OSError) as e:
            raise ValueError(f"unknown time zone {zone!r}: name one like Europe/Berlin") from e
    if zone is not None and not isinstance(zone, tzinfo):
        raise TypeError(f"zone must be str or tzinfo, not {type(zone).__name__}")
    return Calendar(timedelta(seconds=seconds), zone or timezone.utc)

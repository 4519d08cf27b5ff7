"""Implements once(): several machines start the same job, and it runs once per period, or once per value.

The machines coordinate through a lease, and through the job's record: a key that lists the job's runs (record.py, and
docs/reference/job-record.md). A run "counts" if it has succeeded or, with at_most_once, as soon as it has started. The
job is "due" while no run counts for the current period or the given value. periods.py computes the periods.

A run's state in the record is TRYING (in progress or failed), DONE (succeeded), or STARTED (an at-most-once run has
begun). A Call sends a Request with all its retries, and lease._write sends a guarded write and returns its version."""

import asyncio
import contextlib
import dataclasses
import inspect
import re
import zoneinfo
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta, tzinfo
from time import monotonic
from typing import Any

from .. import _keys
from .._arguments import check_name, check_seconds
from .._client.lease import BaseLease
from .._cluster.calls import Call, Request
from .._cluster.causes import Causes
from .._cluster.nodes import Nodes
from .._errors import Error, LeaseLost, NotRecorded, OutcomeUnknown, Refused, Unavailable
from .periods import Calendar
from .record import DONE, MAX_VALUE_BYTES, MAX_VALUES, STARTED, TRYING, Record, parse_time

_JOB_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_MAX_KEY_BYTES = 512
_MAX_RECORD_SECONDS = 300.0  # how long to retry recording a success during an outage


@dataclasses.dataclass(frozen=True)
class Run:
    """The run that counts for a period or a value. It may have taken place in an earlier call, or on another machine."""

    ran: bool  # True if this call has run the job
    period: datetime | None  # when the run's period began, in UTC; None for a run for a value
    value: str  # "" for a run for a period
    started: datetime  # when the run was asked for, by the clock of its machine
    holder: str
    token: int


def now() -> datetime:
    return datetime.now(UTC)


class Turn:
    """One call of once().

    The caller calls due. If the job is due, it acquires the lease, calls begin, runs the job, and calls record. The
    constructor reads the clock, so the period doesn't depend on how long the call waits for the lease."""

    def __init__(
        self, nodes: Nodes, name: str, per: float | timedelta | None, zone: str | tzinfo | None, value: str | None, at_most_once: bool, job_name: str | None
    ) -> None:
        check_name(name)
        self._nodes, self._name, self._key = nodes, name, _record_key(name, job_name)
        self._calendar, self._value, self._at_most_once = _calendar(per, zone, value), value or "", at_most_once
        self._asked = now()  # when once() was called
        # The job's record, and its key's version and size in bytes.
        self._record, self._version, self._size = Record(None), 0, 0
        self._fields: Mapping[str, Any] = {}  # the JSON fields of our run, or of the run that already counts
        # _ran is true once the job may start here. _settled is true once a run is known to count, and nothing is left
        # to do.
        self._ran = self._settled = False

    def patience(self) -> float:
        """Returns the default time to wait for the lease: one period, or a day for a value.

        The limit keeps waiters from piling up behind a job that hangs."""
        return (self._calendar.length if self._calendar else timedelta(days=1)).total_seconds()

    def run(self) -> Run:
        """Returns the description of the run. It doesn't run the job."""
        run = self._fields
        period = parse_time(run["period"]) if run.get("period") else None
        return Run(self._ran, period, run.get("value") or "", parse_time(run["started"]), run.get("holder", ""), run.get("token", 0))

    async def due(self) -> bool:
        """Reads the job's record, and reports whether the job is due.

        This needs no lease. But without the lease only False is final, because another machine may run the job
        meanwhile."""
        await self._read()
        last = self._record.find(self._value)  # the run that counts for our value; for the value "", the last period's run
        mine = {"value": self._value}  # the field that says what our run would be for
        if self._calendar:
            # (the start of its period, its own start)
            times = (parse_time(last["period"]), parse_time(last["started"])) if last else None
            if last and times and self._calendar.ahead(times, now()):
                raise Error(
                    f"key {self._key} has a run in the future: {last.get('holder')} started it at {last['started']}, and here it is "
                    f"{now():%Y-%m-%dT%H:%M:%SZ}. Correct the wrong clock; if it was that machine's, delete the key"
                )
            period, due = self._calendar.due(self._asked, times)
            mine = {"period": period.isoformat()}
        # A value is due if it has no run. But the record keeps only the newest values, so its run may have been
        # dropped.
        elif (due := last is None) and self._record.forgot(self._value):
            raise Error(
                f"can't tell whether {self._name} has run for {self._value}: "
                f"key {self._key} has the last {MAX_VALUES} values, and none up to {self._record.forgotten}"
            )
        self._fields = last if last and not due else {**mine, "started": self._asked.isoformat()}
        self._settled = not due
        return due

    async def begin(self, lease: BaseLease) -> bool:
        """Checks again, now under the lease, whether the job is due. If it is, writes the start of the run to the
        record, and returns True.

        That write also shows, before the job starts, that its success can be recorded."""
        if not await self.due():
            return False
        self._fields = {**self._fields, "holder": lease._terms.holder_label(), "token": lease.token, "state": STARTED if self._at_most_once else TRYING}
        size = self._size  # the record's size before this write; _put updates self._size
        try:
            self._version = await lease._write(self._put(self._fields))
        except OutcomeUnknown as e:
            if self._at_most_once:
                raise OutcomeUnknown(f"the run of {self._name} may count as started, and then no machine makes it: {e}") from e
            raise
        # While a key is overwritten, the cluster's quota counts both its old and its new value. So if the record has
        # grown, overwrite it once more, to show that the write of the success will fit too.
        if not self._at_most_once and self._size > size:
            self._version = await lease._write(self._put(self._fields))
        lease.check()
        self._ran = True
        return True

    async def record(self, lease: BaseLease, extend: bool) -> None:
        """Records that the job has succeeded. Raises NotRecorded if that write fails.

        If extend is true, it keeps retrying after the client's patience has ended, while the lease is held, for up to
        _MAX_RECORD_SECONDS."""

        causes = Causes(self._nodes)

        async def write() -> None:
            await Call(self._nodes, request, causes).run()
            self._settled = True

        lease.check()
        if self._at_most_once:  # begin has already written a run that counts
            self._settled = True
            return
        request = self._put({**self._fields, "state": DONE})
        # Guard mode "latest" accepts the write even after the lease has expired, until somebody else acquires it.
        request.headers = {**request.headers, "Fencing-Guard": "latest"}
        request.awaits_route = True  # retry after a proxy's 404, too
        give_up = monotonic() + _MAX_RECORD_SECONDS
        try:
            try:
                await self._nodes.driver.finish(write)  # completes the write even if the task is cancelled
            except (Unavailable, OutcomeUnknown) as outage:
                if not extend:
                    raise
                await self._repeat(request, outage, causes, lease, give_up)
        except Error as e:
            raise NotRecorded(f"the run of {self._name} may not be recorded, so it may be repeated: {e}") from e

    async def _repeat(self, request: Request, outage: Error, causes: Causes, lease: BaseLease, give_up: float) -> None:
        """Retries the write of the record with the same idempotency key, until the monotonic time give_up, or until the
        lease is lost.

        outage is the error of the first series of attempts, and causes has their failures. Unlike that series, this one
        can be cancelled."""
        call = Call(self._nodes, dataclasses.replace(request, patience=give_up - monotonic(), before=lease.check), causes)
        call.unknown = isinstance(outage, OutcomeUnknown)  # whether an attempt may have been applied
        try:
            await call.run()
        except (LeaseLost, asyncio.CancelledError):
            lost = lease._loss()
            if not lost:
                raise
            raise call.undecided() from lost
        self._settled = True

    @contextlib.contextmanager
    def settling(self) -> Iterator[None]:
        """Suppresses a LeaseLost from its `with` block if a run already counts, because the loss then does no harm."""
        try:
            yield
        except LeaseLost:
            if not self._settled:
                raise

    async def _read(self) -> None:
        """Reads the job's record. Raises if its key belongs to another lease, or holds something else."""
        entry = await _keys.read(self._nodes, self._key)
        if entry and entry.lease not in ("", self._name):  # "": the key has no owner
            detail = f"{self._name} can't record its runs in {self._key}, which belongs to lease {entry.lease}"
            raise Refused(412, {"code": "wrong_lease", "detail": detail})
        try:
            self._record = Record(entry.value if entry else None)
        except ValueError as e:
            raise Error(f"key {self._key} is no record of runs, so delete it or give the job another name: {e}") from e
        self._version, self._size = (entry.version, len(entry.value)) if entry else (0, 0)

    def _put(self, run: Mapping[str, Any]) -> Request:
        """Returns the request that adds run to the record, provided that the key's version is unchanged. It updates
        _size."""
        value = self._record.encode_with(run)
        self._size = len(value)
        request = _keys.put(run["token"], self._key, value, self._version)
        request.headers = {**request.headers, "Content-Type": "application/json"}
        return request


def check_has_run(result: object) -> None:
    """Raises if result, which the job has returned, is a generator.

    Calling a generator function runs none of its code, so that call must not count as a run."""
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("job has returned a generator, so it has not run: remove its yield")


def _record_key(name: str, job_name: str | None) -> str:
    """Validates job_name, and returns the key of the job's record."""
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
    """Validates the arguments of once(), and returns the Calendar of its periods, or None if the job runs once per
    value."""
    if value is not None and not isinstance(value, str):
        raise TypeError(f"value must be str, not {type(value).__name__}")
    if (per is None) == (not value):  # neither or both are given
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
    return Calendar(timedelta(seconds=seconds), zone or UTC)

"""Divides time into the periods of once(per=...), by the wall clock of a time zone.

Machines whose clocks differ a little must agree on the period of a scheduled run, even if the run is scheduled right at
a period's boundary. So a start up to one "margin" before a boundary counts for the new period. The margin is 20 s,
but at most a quarter of the period.

Example: a daily job is scheduled for midnight, and one machine starts it at 23:59:55. That run counts for the new day.

All clients share a job's record, so this must agree with client/onceperiod.go."""

from datetime import UTC, datetime, timedelta, tzinfo

_MAX_MARGIN = timedelta(seconds=20)  # how far apart in time machines may start the same scheduled run
_ORIGIN = datetime(1, 1, 1, tzinfo=UTC)  # periods are counted from here, which is a Monday
_SECOND, _HOUR, _DAY = timedelta(seconds=1), timedelta(hours=1), timedelta(days=1)


class Calendar:
    """The periods of one length in one time zone. A period is identified by its start. Arguments and results are in
    UTC."""

    def __init__(self, length: timedelta, zone: tzinfo) -> None:
        self.length, self._zone = length, zone
        self._margin = min(_MAX_MARGIN, length / 4)

    def due(self, now: datetime, last: tuple[datetime, datetime] | None) -> tuple[datetime, bool]:
        """Returns the period for which a start at `now` counts, and whether the job has to run.

        last is (its period, its start time) of the last run that counts, or None. Three rules apply:

        - A start up to one margin before a boundary counts for the new period.
        - No run starts within one margin after the last run. That keeps one scheduled run from running twice.
        - If the last run started before its period began, the next may start up to two margins early. That keeps a
          period from being skipped. For example, Monday's start at 23:59:41 counts for Tuesday. Without this rule,
          Tuesday's start at 23:59:39 would count for Tuesday again, and would not run."""
        period = self._start(now + self._margin)
        if last is None:
            return period, True
        # done is the start of the latest period that has had its run: the last run's own period, or the period in which
        # it started, if that is later. started is when the last run started.
        done, started = self._start(max(last)), last[1]
        if started < done and period <= done:  # the third rule
            period = self._start(now + 2 * self._margin)
        # Run if the period is a new one, and at least one margin has passed since the last run.
        return period, period > done and now - started >= self._margin

    def ahead(self, run: tuple[datetime, datetime], now: datetime) -> bool:
        """Reports whether run, a pair (period, start time), lies in a future period, by more than differing clocks can
        explain."""
        # The tolerance is three of the largest margins, which is a minute. `due` lets a run start up to two margins early.
        return self._start(max(run)) > self._start(now + 3 * _MAX_MARGIN)

    def _start(self, t: datetime) -> datetime:
        """Returns the start of the period that contains t. The loop handles changes of the zone's UTC offset, as for
        summer time."""
        while True:
            wall = self._wall(t)
            into = (wall - _ORIGIN) % self.length  # how far the wall clock is into the period
            start = t - into
            changed = self._last_change(start - _DAY, t)  # when the offset last changed, if in or just before this period
            if changed is None:
                return start
            t = changed - timedelta.resolution  # the last instant before the offset changed
            # wall - into is the wall time at which the period begins. If the wall clock had not reached it just before
            # the change, the period began at or after the change. Otherwise it had already begun, so loop again with t,
            # which is now before the change.
            if self._wall(t) < wall - into:
                return max(start, changed)  # the change may have skipped the period's boundary

    def _wall(self, t: datetime) -> datetime:
        """Returns the time that the zone's clocks show at t.

        For periods of up to an hour, it ignores the whole hours of the UTC offset. So the hour that is repeated at the
        end of summer time has periods of its own."""
        offset = self._offset(t)
        if self.length <= _HOUR:
            offset -= int(offset / _HOUR) * _HOUR
        return t + offset

    def _last_change(self, earliest: datetime, t: datetime) -> datetime | None:
        """Returns when the zone's UTC offset last changed at or before t, or None if it has not changed since
        `earliest`.

        A tzinfo doesn't list its changes. So this steps back a day at a time, and then does a binary search."""
        offset, late = self._offset(t), t.replace(microsecond=0)
        while self._offset(early := late - _DAY) == offset:
            if early < earliest:
                return None
            late = early
        # The change lies between early and late. Halve that span, in whole seconds.
        while late - early > _SECOND:
            middle = early + (late - early) // _SECOND // 2 * _SECOND
            early, late = (early, middle) if self._offset(middle) == offset else (middle, late)
        return late

    def _offset(self, t: datetime) -> timedelta:
        return t.astimezone(self._zone).utcoffset() or timedelta()

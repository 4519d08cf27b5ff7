"""Periods by the wall clock of a zone. All clients share a job's record, so this must agree with client/onceperiod.go."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone, tzinfo

_MAX_MARGIN = timedelta(seconds=20)  # how far apart machines may start one scheduled run
_ORIGIN = datetime(1, 1, 1, tzinfo=timezone.utc)  # a Monday
_SECOND, _HOUR, _DAY = timedelta(seconds=1), timedelta(hours=1), timedelta(days=1)


class Calendar:
    """All instants are in UTC."""

    def __init__(self, length: timedelta, zone: tzinfo) -> None:
        self.length, self._zone = length, zone
        self._margin = min(_MAX_MARGIN, length / 4)

    def due(self, now: datetime, last: tuple[datetime, datetime] | None) -> tuple[datetime, bool]:
        """The period that a start counts for, and whether it needs a run. last is the period and the start of the last run.

        A start up to one margin before a boundary counts for the new period. No run follows another within
        a margin, which prevents a double. After an early run the next may be two margins early, which prevents a skip."""
        period = self._start(now + self._margin)
        if last is None:
            return period, True
        done, started = self._start(max(last)), last[1]
        if started < done and period <= done:
            period = self._start(now + 2 * self._margin)
        return period, period > done and now - started >= self._margin

    def ahead(self, run: tuple[datetime, datetime], now: datetime) -> bool:
        """Whether a run is of a later period than now, by more than clocks may differ."""
        return self._start(max(run)) > self._start(now + 3 * _MAX_MARGIN)

    def _start(self, t: datetime) -> datetime:
        """When the period of t began."""
        while True:
            wall = self._wall(t)
            into = (wall - _ORIGIN) % self.length
            start = t - into
            changed = self._last_change(start - _DAY, t)
            if changed is None:
                return start
            t = changed - timedelta.resolution
            if self._wall(t) < wall - into:  # else the period had begun before the change
                return max(start, changed)  # the clocks may have jumped over the boundary

    def _wall(self, t: datetime) -> datetime:
        """What the zone's clocks show. Periods of up to an hour ignore the whole hours of the offset,
        so that a repeated hour has periods of its own."""
        offset = self._offset(t)
        if self.length <= _HOUR:
            offset -= int(offset / _HOUR) * _HOUR
        return t + offset

    def _last_change(self, earliest: datetime, t: datetime) -> datetime | None:
        """When the zone's offset last changed up to t. A tzinfo only tells offsets, so this searches."""
        offset, late = self._offset(t), t.replace(microsecond=0)
        while self._offset(early := late - _DAY) == offset:
            if early < earliest:
                return None
            late = early
        while late - early > _SECOND:
            middle = early + (late - early) // _SECOND // 2 * _SECOND
            early, late = (early, middle) if self._offset(middle) == offset else (middle, late)
        return late

    def _offset(self, t: datetime) -> timedelta:
        return t.astimezone(self._zone).utcoffset() or timedelta()

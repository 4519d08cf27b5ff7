package client

import "time"

// This file decides which period a run of a job with Once.Per belongs to, and whether the job is due.
//
// Machines start the same scheduled run at slightly different times, perhaps on both sides of the boundary between
// two periods. The period margin is the difference that is tolerated. It is unrelated to the margin of a lease.

// maxOnceMargin is the largest period margin. A run can count for a period that begins up to two margins after the
// run starts. That is less than a minute, so a job at 23:59 never counts for the next day.
const maxOnceMargin = 20 * time.Second

// A calendar divides time into periods of one length, by the wall clock of a zone.
type calendar struct {
	length time.Duration
	zone   *time.Location
}

// margin returns the period margin: how far apart machines may start the same scheduled run.
func (c calendar) margin() time.Duration { return min(maxOnceMargin, c.length/4) }

// due returns the start of the period that a run beginning at now counts for, and whether that period still needs
// a run. last is the last successful run (with Once.AtMostOnce, the last that started), or nil.
// Its field Started is when it started, and Period is the start of the period that it was recorded for.
//
// Schedulers usually fire at a boundary, so a run that starts up to one margin before a boundary counts for the new
// period. That alone would only move the problem: with a schedule one margin before the boundary, some starts would
// count for the old period and some for the new. So there are two more rules:
//
//   - No run is due within one margin of the last run's start. This prevents a double run.
//   - If the last run started before its period began, the next may start up to two margins early.
//     This prevents a skipped period.
//
// For example, a daily job is scheduled for 23:59:40, and the margin is 20 seconds. Monday's run starts at 23:59:41,
// and counts for Tuesday. Tuesday's starts at 23:59:39. Only the second rule makes it count for Wednesday, and be due.
func (c calendar) due(now time.Time, last *OnceRun) (period time.Time, due bool) {
	period = c.start(now.Add(c.margin()))
	if last == nil {
		return period, true
	}
	lastPeriod := c.periodOf(last)
	// The second rule: the last run started early, and one margin does not take this run into a later period.
	if last.Started.Before(lastPeriod) && !period.After(lastPeriod) {
		period = c.start(now.Add(2 * c.margin()))
	}
	// A run is due if its period is later than the last run's, and (the first rule) a margin has passed since that run.
	return period, period.After(lastPeriod) && now.Sub(last.Started) >= c.margin()
}

// periodOf returns the start of the period that a recorded run counts for. It computes that again, because the run may
// have been recorded with another period length or time zone.
func (c calendar) periodOf(r *OnceRun) time.Time {
	if r.Period.After(r.Started) { // the run started early, and counted for the coming period
		return c.start(r.Period)
	}
	return c.start(r.Started)
}

// isInFuture reports whether a recorded run belongs to a period that has not begun at now, and won't begin within a
// minute (three times the largest margin). That minute allows for runs that start early, and for clocks that differ.
func (c calendar) isInFuture(r *OnceRun, now time.Time) bool {
	return c.periodOf(r).After(c.start(now.Add(3 * maxOnceMargin)))
}

// lateAt returns the time from which the job is late, because a whole period has passed without a success.
// period is the start of the period that the last successful run counted for, and succeeded is when it succeeded.
// Take the period that contains the later of these times: the job is late at the end of the period after that one.
func (c calendar) lateAt(period, succeeded time.Time) time.Time {
	if succeeded.After(period) {
		period = succeeded
	}
	return c.end(c.end(period)).UTC()
}

// end returns the end of the period that contains t, which is the start of the next period.
// Daylight saving time makes some periods longer and some shorter, so adding c.length is not enough.
func (c calendar) end(t time.Time) time.Time {
	start := c.start(t)
	end := start
	// Step forward until t is in a later period.
	for !end.After(start) {
		t = t.Add(c.length)
		end = c.start(t)
	}
	// The steps may have skipped a short period, so walk back to the one that directly follows start.
	for {
		skipped := c.start(end.Add(-time.Nanosecond))
		if !skipped.After(start) {
			return end
		}
		end = skipped
	}
}

// start returns the start of the period that contains t. It rounds the local time down to a multiple of the period's
// length, and then corrects for a change of the zone's offset, as for daylight saving time.
func (c calendar) start(t time.Time) time.Time {
	for {
		t = t.In(c.zone)
		wall := c.wall(t)                    // what the local clock shows at t
		wallStart := wall.Truncate(c.length) // what it shows at the start of the period
		start := t.Add(wallStart.Sub(wall))  // right if the offset has not changed during the period
		offsetChange, _ := t.ZoneBounds()    // when the zone's offset last changed
		if offsetChange.IsZero() || offsetChange.After(t) {
			return start
		}
		beforeChange := offsetChange.Add(-time.Nanosecond)
		switch {
		case !c.wall(beforeChange).Before(wallStart): // the local clock had reached wallStart before the change
			t = beforeChange // the period began before the change, so compute its start with the earlier offset
		case start.Before(offsetChange):
			return offsetChange // the clocks jumped over the boundary, so the period began with the jump
		default:
			return start
		}
	}
}

// wall returns the local time at t, labelled as UTC so that Truncate rounds it by the local clock. For periods of up to
// an hour, it ignores the whole hours of the zone's offset. So an hour that is repeated when daylight saving time
// ends has periods of its own.
func (c calendar) wall(t time.Time) time.Time {
	_, seconds := t.In(c.zone).Zone()
	offset := time.Duration(seconds) * time.Second
	if c.length <= time.Hour {
		offset %= time.Hour
	}
	return t.UTC().Add(offset)
}

package client

import "time"

// maxOnceMargin is how far apart the machines may start one scheduled run. Twice this is
// less than a minute, so a job at 23:59 never counts for the next day.
const maxOnceMargin = 20 * time.Second

// A calendar divides time into periods of one length, by the wall clock of a zone.
type calendar struct {
	length time.Duration
	zone   *time.Location
}

func (c calendar) margin() time.Duration { return min(maxOnceMargin, c.length/4) }

// due returns the period that a start at now counts for, and whether that still needs a
// run after last, which may be nil.
//
// Schedulers fire at the boundary, so a start up to one margin before it counts for the new
// period. That alone would only move the problem to a schedule one margin before the
// boundary. So no run follows another within a margin, which prevents a double, and after
// an early run the next may be two margins early, which prevents a skip.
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

// periodOf is the period of a run, which may have been recorded with another calendar.
func (c calendar) periodOf(r *OnceRun) time.Time {
	if r.Period.After(r.Started) {
		return c.start(r.Period)
	}
	return c.start(r.Started)
}

// isInFuture reports whether a recorded run belongs to a period that has not begun at now, and won't begin within a
// minute (three times the largest margin). That minute allows for runs that start early, and for clocks that differ.
func (c calendar) isInFuture(r *OnceRun, now time.Time) bool {
	return c.periodOf(r).After(c.start(now.Add(3 * maxOnceMargin)))
}

// lateAt returns when a whole period will have passed without a success, after one that counts for period.
func (c calendar) lateAt(period, succeeded time.Time) time.Time {
	if succeeded.After(period) {
		period = succeeded
	}
	return c.end(c.end(period)).UTC()
}

// end is the instant at which the period after that of t begins. Daylight saving makes some periods longer, and some shorter.
func (c calendar) end(t time.Time) time.Time {
	start := c.start(t)
	end := start
	for !end.After(start) {
		t = t.Add(c.length)
		end = c.start(t)
	}
	for {
		skipped := c.start(end.Add(-time.Nanosecond))
		if !skipped.After(start) {
			return end
		}
		end = skipped
	}
}

// start is the instant at which the period of t began.
func (c calendar) start(t time.Time) time.Time {
	for {
		t = t.In(c.zone)
		wall := c.wall(t)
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

// wall is what the zone's clocks show at t, as a time in UTC. Periods of up to an hour
// ignore the whole hours of the offset, so that a repeated hour has periods of its own.
func (c calendar) wall(t time.Time) time.Time {
	_, seconds := t.In(c.zone).Zone()
	offset := time.Duration(seconds) * time.Second
	if c.length <= time.Hour {
		offset %= time.Hour
	}
	return t.UTC().Add(offset)
}

// Package clock is the leader's view of the cluster clock.
package clock

import "time"

// Standstill is how long the cluster clock runs on after the leader's last commit, before it stops. While anything has
// a deadline, the leader commits at least once a second. So a leader whose last commit is older has been stalled, and
// that time must not count against holders whose renewals could not get through.
const Standstill = 2 * time.Second

// A Reading is the leader's view of the cluster clock: its value at the last commit that the leader saw, and the
// monotonic time of that commit. A Reading is immutable.
type Reading struct {
	ns    int64            // the cluster clock at that commit, in nanoseconds
	at    time.Time        // the monotonic time of that commit
	Term  uint64           // the leader's term
	clock func() time.Time // reads the monotonic clock
}

// Start returns a new leader's first Reading. It continues from ms, the cluster clock after the last entry.
func Start(ms, term uint64, monotonic func() time.Time) *Reading {
	return &Reading{ns: int64(ms) * int64(time.Millisecond), at: monotonic(), Term: term, clock: monotonic}
}

// Now returns the current value of the cluster clock, in nanoseconds. It never runs ahead of real time, whatever the
// wall clock does.
func (r *Reading) Now() int64 { return r.nowAt(r.clock()) }

// nowAt returns the cluster clock at the monotonic time at: its value at the last commit, plus the time since then. The
// added time is never negative, and never more than Standstill.
func (r *Reading) nowAt(at time.Time) int64 {
	return r.ns + int64(min(max(at.Sub(r.at), 0), Standstill))
}

// Age returns the time since the last commit.
func (r *Reading) Age() time.Duration { return r.clock().Sub(r.at) }

// NowMS returns Now rounded down to milliseconds, as an entry carries it. The Reading itself is never rounded.
func (r *Reading) NowMS() uint64 { return uint64(r.Now() / int64(time.Millisecond)) }

// Rebase returns a new Reading for a commit that the leader has just seen, so that the cluster clock can run for
// another Standstill. It reads the monotonic clock only once: the time between two reads would be lost at each commit.
func (r *Reading) Rebase() *Reading {
	at := r.clock()
	return &Reading{ns: r.nowAt(at), at: at, Term: r.Term, clock: r.clock}
}

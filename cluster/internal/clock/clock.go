// Package clock is the leader's view of the cluster clock.
package clock

import "time"

// Standstill is how far a leader counts past its last commit. Something commits
// at least once a second while anything has a deadline, so a leader whose last
// commit is older has been stalled, and the time may not count against holders
// whose renewals could not get through.
const Standstill = 2 * time.Second

// A Reading is the leader's view of the cluster clock: what it was at the last
// commit that the leader saw, and when that was by the monotonic clock. It is
// immutable.
type Reading struct {
	ns    int64
	at    time.Time
	Term  uint64
	clock func() time.Time // monotonic
}

// Start continues the cluster clock from what the last entry had.
func Start(ms, term uint64, monotonic func() time.Time) *Reading {
	return &Reading{ns: int64(ms) * int64(time.Millisecond), at: monotonic(), Term: term, clock: monotonic}
}

// Now is the cluster clock at this instant, in nanoseconds. It never runs ahead
// of real time, whatever the wall clock does.
func (r *Reading) Now() int64 { return r.nowAt(r.clock()) }

func (r *Reading) nowAt(at time.Time) int64 {
	return r.ns + int64(min(max(at.Sub(r.at), 0), Standstill))
}

// Age is how long ago the commit was.
func (r *Reading) Age() time.Duration { return r.clock().Sub(r.at) }

// NowMS is what an entry carries: rounded down, and nothing else ever is.
func (r *Reading) NowMS() uint64 { return uint64(r.Now() / int64(time.Millisecond)) }

// Rebase is the reading after a commit seen now. It looks at the clock once: what passed
// between two looks would be lost at each commit.
func (r *Reading) Rebase() *Reading {
	at := r.clock()
	return &Reading{ns: r.nowAt(at), at: at, Term: r.Term, clock: r.clock}
}

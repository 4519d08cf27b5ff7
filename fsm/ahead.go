package fsm

import (
	"errors"
	"fmt"
)

// A jump by the wall clock passes the tokens of all other clusters only if their indexes are behind the clock. An index
// gets ahead if a clock was wrong at a jump, or if the operator gave a large Jump.Above. A backup with such an index
// would lead to the same tokens each time that it is restored. This file makes the operator choose the target then.

const (
	// maxLead is how far an index may be ahead of the wall clock: one day. That allows for clocks that are set to the
	// wrong time zone.
	maxLead = 24 * 60 * 60 * jumpPerSecond
	// maxEntriesPerMS is assumed to exceed the rate at which a cluster commits entries in the long run.
	maxEntriesPerMS = 100
)

// ErrIndexAhead means that a jump was refused, because an index is far ahead of both the wall clock and Jump.Above.
// Nothing has changed.
var ErrIndexAhead = errors.New("the index is more than a day ahead of the clock")

// AheadOfClock reports whether index is more than a day ahead of a wall clock, which is given in Unix milliseconds.
func AheadOfClock(index uint64, unixMS int64) bool {
	return Jump{SinceMS: SinceJumpEpochMS(unixMS)}.isBehind(index)
}

// isBehind reports whether index is more than maxLead ahead of both the wall clock and j.Above. The greatest value
// that Above may have is enough for every index.
func (j Jump) isBehind(index uint64) bool {
	return min(index, maxAbove) > max(j.targetByClock(), j.Above)+maxLead
}

// Check returns the reason to refuse a restore or recovery that would make this jump from index, or nil. That is an
// error of To, or one that wraps ErrIndexAhead.
//
// Applying an entry never calls Check, because stored logs may have jumps that it would refuse.
func (j Jump) Check(index uint64) error {
	greatest := max(index, j.BackupIndex)
	_, err := j.To(index)
	if err != nil || !j.isBehind(greatest) {
		return err
	}
	return fmt.Errorf("%w, so tokens could be issued twice. If the clock is right, give --above %d, "+
		"or the greatest token that a database or another cluster has seen, if that is greater", ErrIndexAhead, j.suggestedAbove(greatest))
}

// suggestedAbove returns a value for Above that passes index, and the tokens that may have been issued after it. The
// value grows with the time, faster than a cluster commits entries. So an operator who restores one backup twice, and
// follows the suggestion each time, gets greater tokens the second time.
func (j Jump) suggestedAbove(index uint64) uint64 {
	const oldestSinceMS = (oldestClockUnix - JumpEpochUnix) * 1000
	elapsedMS := max(j.SinceMS, oldestSinceMS) - oldestSinceMS
	return min(index+maxUnseenEntries+elapsedMS*maxEntriesPerMS, maxAbove)
}

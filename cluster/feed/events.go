// Package feed keeps a node's recent events in memory, and delivers them to watchers.
//
// An event is a change to a lease or a key (fsm.Event). The events that one log entry caused are kept together, as
// an Entry. A watcher is a reader of the feed, and serves one watch request. All indexes are public indexes, the
// ones that clients see. A ring is a bounded queue of the newest entries, which drops the oldest ones.
package feed

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

// ErrTooManyWatchers means that this node has reached its limit of watchers. Another node may have capacity.
var ErrTooManyWatchers = errors.New("too many watchers on this node")

// CompactedError means that the feed has dropped events that a watcher has not read. The client must list the
// watched leases or keys again.
type CompactedError struct {
	Oldest uint64 // the feed has all events from this index on
}

func (e *CompactedError) Error() string {
	return fmt.Sprintf("events before index %d are not kept any more", e.Oldest)
}

// maxEntriesPerRead is the most entries that one call of Next returns. It bounds the memory that a stuck watcher
// retains.
const maxEntriesPerRead = 64

// Feed keeps the newest events of a node for its watchers (P13). All methods may be called from any goroutine.
//
// A watcher is only a position in the feed, and has no queue of its own. So a slow watcher costs no memory and
// delays nobody. If the feed drops events that the watcher has not read, the watcher gets a CompactedError.
//
// Renewals are frequent, and few watchers want them. They have a ring buffer of their own, so that they don't push
// out other events.
//
// The methods read two fields of a ring:
//
//   - completeFrom is the index from which the ring has all events. It is 1 as long as nothing is missing.
//   - missingUntil is a time: the missing entries, before completeFrom, are from that time or earlier. It is zero if
//     nothing is missing, or the time is unknown.
type Feed struct {
	maxWatchers int
	wake        chan struct{} // signalled when Announce has watchers to wake; has a buffer of one
	watchers    atomic.Int64  // the number of open watchers; incremented only under mu

	mu                            sync.RWMutex // guards the fields below; watchers read events under the read lock
	history                       ring         // all events but renewals
	renewals                      ring         // only the renewals
	index                         uint64       // the index of the last appended entry, even if it had no events
	withoutRenewals, withRenewals sleepers     // the watchers that have read everything (sleepers.go)
	due                           []*group     // the groups of watchers that the next Announce must wake
	endCount                      uint64       // how often End, which makes all open watchers fail, has been called
	endErr                        error        // the error that was passed to the last End
}

// wakeBatchSize returns how many watchers Announce wakes before it yields the processor. If thousands became runnable
// together, Raft's heartbeats would have to wait behind them.
func wakeBatchSize() int {
	if runtime.GOMAXPROCS(0) == 1 {
		return 8
	}
	return 32
}

// New returns a feed that keeps up to maxEvents events, and as many renewals in addition. It allows maxWatchers
// watchers at a time.
func New(maxEvents, maxWatchers int) *Feed {
	return &Feed{
		maxWatchers: maxWatchers, wake: make(chan struct{}, 1), history: newRing(maxEvents), renewals: newRing(maxEvents),
		withoutRenewals: newSleepers(), withRenewals: newSleepers(),
	}
}

// Append adds a copy of the events of a log entry, whose index must be greater than all earlier ones. at is the
// entry's wall-clock time. Append never waits for watchers, and doesn't wake them: Announce does that.
func (f *Feed) Append(index uint64, at time.Time, events []fsm.Event) {
	others, renewed := split(index, events)
	others.Time, renewed.Time = at, at
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index = index
	for _, r := range [...]*ring{&f.history, &f.renewals} {
		// After a Reset, entries are missing, and their times are unknown. They came before this entry, so use its
		// time.
		if r.completeFrom > 1 && r.missingUntil.IsZero() {
			r.missingUntil = at
		}
	}
	if len(others.Events) > 0 {
		f.history.push(others)
	}
	if len(renewed.Events) > 0 {
		f.renewals.push(renewed)
	}
	for i := range events {
		if events[i].Kind != fsm.EventRenewed {
			f.due = f.withoutRenewals.endFor(&events[i], index, f.due)
		}
		f.due = f.withRenewals.endFor(&events[i], index, f.due)
	}
	f.signalDue()
}

// split copies events into two entries: one with the renewals, and one with all other events.
func split(index uint64, events []fsm.Event) (others, renewed Entry) {
	n := 0
	for i := range events {
		if events[i].Kind == fsm.EventRenewed {
			n++
		}
	}
	others = Entry{Index: index, Events: make([]fsm.Event, 0, len(events)-n)}
	renewed = Entry{Index: index, Events: make([]fsm.Event, 0, n)}
	for _, e := range events {
		e.Decided = nil // the outcome of a wait; only the leader needs it, and it is large
		copyStrings(&e)
		if e.Kind == fsm.EventRenewed {
			renewed.Events = append(renewed.Events, e)
		} else {
			others.Events = append(others.Events, e)
		}
	}
	return others, renewed
}

// copyStrings replaces the strings of an event with copies, which share one allocation. The originals are
// substrings of whole records of the state, which the feed would otherwise keep in memory.
func copyStrings(e *fsm.Event) {
	all := e.Name + e.Holder + e.Principal + e.PreviousHolder + e.Lease
	for _, text := range [...]*string{&e.Name, &e.Holder, &e.Principal, &e.PreviousHolder, &e.Lease} {
		n := len(*text)
		*text, all = all[:n], all[n:]
	}
}

// signalDue signals the channel from Due if Announce has watchers to wake. The caller holds mu.
func (f *Feed) signalDue() {
	if len(f.due) > 0 {
		await.Signal(f.wake)
	}
}

// makeAllDue lets the next Announce wake all watchers. They continue after the last appended entry. The caller holds
// mu.
func (f *Feed) makeAllDue() {
	f.due = f.withoutRenewals.endAll(f.index+1, f.due)
	f.due = f.withRenewals.endAll(f.index+1, f.due)
}

// Reset drops all events. It is called when the node has loaded a Raft snapshot at this index, because the events
// that led to that state are unknown.
func (f *Feed) Reset(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.makeAllDue()
	f.signalDue()
	f.index = index
	f.history.clear(index + 1)
	f.renewals.clear(index + 1)
}

// Due returns a channel that receives a value when Announce should be called.
func (f *Feed) Due() <-chan struct{} { return f.wake }

// Kept returns how many events the feed holds, including renewals.
func (f *Feed) Kept() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.history.events + f.renewals.events
}

// Announce wakes the waiting watchers for which there is news, in batches of wakeBatchSize. It is separate from
// Append, so that waking thousands of watchers does not slow down the applying of entries.
func (f *Feed) Announce() {
	f.mu.Lock()
	due := f.due
	f.due = nil
	f.mu.Unlock()
	woken := 0
	step := wakeBatchSize()
	for _, g := range due {
		for w := range g.watchers {
			await.Signal(w.wake)
			woken++
			if woken%step == 0 {
				runtime.Gosched()
			}
		}
	}
}

// End makes all open watchers fail with the error why. Watchers that are opened later are not affected.
func (f *Feed) End(why error) {
	f.mu.Lock()
	f.endCount++
	f.endErr = why
	f.makeAllDue()
	f.mu.Unlock()
	f.Announce()
}

// Watchers returns how many watchers are open.
func (f *Feed) Watchers() int { return int(f.watchers.Load()) }

// Watch returns a watcher that reads the events from index from on, inclusive. If from is 0, it reads only future
// events. If from is ahead of the feed, the watcher waits for that index. Only selected events wake it.
//
// The error is a *CompactedError or ErrTooManyWatchers. The caller must Close the watcher.
func (f *Feed) Watch(from uint64, selection Selection) (*Watcher, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if from == 0 {
		from = f.index + 1
	}
	w := &Watcher{feed: f, next: from, selection: selection, endCount: f.endCount, wake: make(chan struct{}, 1)}
	if oldest := f.lowestStart(selection.hasRenewals()); from < oldest {
		return nil, &CompactedError{oldest}
	}
	if f.Watchers() >= f.maxWatchers {
		return nil, ErrTooManyWatchers
	}
	f.watchers.Add(1)
	return w, nil
}

// Since returns from, the index at which a watch must start to get the events from time t on. renewals says whether
// the watch includes renewals.
//
// If the feed still has all those events, complete is true, and kept is zero.
//
// If some of them may have been dropped, complete is false, and from is the oldest available index, or a slightly
// later one. kept then says how far back such a watch reaches: it gets all events after that time. kept is zero if
// that time is unknown.
func (f *Feed) Since(t time.Time, renewals bool) (from uint64, kept time.Time, complete bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	shorter := &f.history // of the rings that the watch reads, the one that reaches back less far
	from = f.history.firstIndexSince(t, f.index+1)
	if renewals {
		from = min(from, f.renewals.firstIndexSince(t, from))
		if f.renewals.completeFrom > f.history.completeFrom {
			shorter = &f.renewals
		}
	}
	nothingMissing := shorter.completeFrom == 1
	onlyOlderMissing := !shorter.missingUntil.IsZero() && shorter.missingUntil.Before(t)
	if nothingMissing || onlyOlderMissing {
		return max(from, shorter.completeFrom), time.Time{}, true
	}
	// The result is incomplete, so the watch starts near the ring's oldest entry. But a full ring drops that entry
	// with the next append, and a watch that began there would fail immediately. So if the ring is more than half
	// full, skip the oldest sixteenth of its entries.
	entries := shorter.entriesFrom(shorter.completeFrom)
	if skip := len(entries) / 16; skip > 0 && 2*shorter.events > shorter.maxEvents {
		return entries[skip].Index, entries[skip-1].Time, false
	}
	return shorter.completeFrom, shorter.missingUntil, false
}

// lowestStart returns the lowest index at which a watch with or without renewals can start. The caller holds mu.
func (f *Feed) lowestStart(renewals bool) uint64 {
	if renewals {
		return max(f.history.completeFrom, f.renewals.completeFrom)
	}
	return f.history.completeFrom
}

// Package feed keeps a node's recent events in memory, and delivers them to watchers.
//
// An event is a change to a lease or a key (fsm.Event). The events that one log entry caused are kept together, as
// an Entry. A watcher is a reader of the feed, and serves one watch request. All indexes are public indexes, the
// ones that clients see. A ring is a bounded queue of the newest entries, which drops the oldest ones.
package feed

import (
	"context"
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
	withoutRenewals, withRenewals waitSet
	endCount                      uint64 // how often End, which makes all open watchers fail, has been called
	endErr                        error  // the error that was passed to the last End
}

// waitSet is a set of watchers that have read everything, and wait for new events.
type waitSet struct {
	due     bool // there are new events or an error for them, so the next Announce must wake them
	waiting map[*Watcher]struct{}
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
		withoutRenewals: waitSet{waiting: map[*Watcher]struct{}{}}, withRenewals: waitSet{waiting: map[*Watcher]struct{}{}},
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
		f.markDue(&f.withoutRenewals)
	}
	if len(renewed.Events) > 0 {
		f.renewals.push(renewed)
	}
	if len(events) > 0 {
		f.markDue(&f.withRenewals)
	}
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

// markDue records that there is news for the watchers in s, and signals the channel from Due, so that Announce gets
// called. It does nothing if no watcher waits in s. The caller holds mu.
func (f *Feed) markDue(s *waitSet) {
	if len(s.waiting) == 0 {
		return
	}
	s.due = true
	await.Signal(f.wake)
}

// Reset drops all events. It is called when the node has loaded a Raft snapshot at this index, because the events
// that led to that state are unknown.
func (f *Feed) Reset(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index = index
	f.history.clear(index + 1)
	f.renewals.clear(index + 1)
	f.markDue(&f.withoutRenewals)
	f.markDue(&f.withRenewals)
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
	var toWake []map[*Watcher]struct{}
	for _, s := range [...]*waitSet{&f.withoutRenewals, &f.withRenewals} {
		if s.due {
			toWake = append(toWake, s.waiting)
			s.waiting, s.due = map[*Watcher]struct{}{}, false
		}
	}
	f.mu.Unlock()
	woken := 0
	step := wakeBatchSize()
	for _, waiting := range toWake {
		for w := range waiting {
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
	f.withoutRenewals.due, f.withRenewals.due = true, true
	f.mu.Unlock()
	f.Announce()
}

// Watchers returns how many watchers are open.
func (f *Feed) Watchers() int { return int(f.watchers.Load()) }

// Watch returns a watcher that reads the events from index from on, inclusive. If from is 0, it reads only future
// events. If from is ahead of the feed, the watcher waits for that index. It includes renewals only if renewals is
// true.
//
// The error is a *CompactedError or ErrTooManyWatchers. The caller must Close the watcher.
func (f *Feed) Watch(from uint64, renewals bool) (*Watcher, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if from == 0 {
		from = f.index + 1
	}
	w := &Watcher{feed: f, next: from, renewals: renewals, endCount: f.endCount, wake: make(chan struct{}, 1)}
	if oldest := f.lowestStart(renewals); from < oldest {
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

// Watcher reads a feed's events in order. It is not safe for concurrent use.
type Watcher struct {
	feed     *Feed
	next     uint64        // the lowest index that has not been read yet
	renewals bool          // whether the watcher also gets renewals
	endCount uint64        // Feed.endCount when the watcher was opened; a later End makes them differ
	wake     chan struct{} // signalled when there may be something to read; has a buffer of one
	buffer   []Entry       // reused for the results of Next
	closed   bool
}

// Reached returns the index up to which the watcher has read all events.
func (w *Watcher) Reached() uint64 { return w.next - 1 }

// Next returns the next entries that have events for this watcher, in index order. If there are none yet, it waits
// for them. If none come within the timeout quiet, it returns no entries and no error. The result is valid until the
// next call.
//
// Next advances Reached past the returned entries, and also past log entries that had no events for this watcher.
//
// The error is a *CompactedError, the error that was passed to Feed.End, or the cause of ctx. Reached stays correct
// after an error, and later calls fail again.
func (w *Watcher) Next(ctx context.Context, quiet time.Duration) ([]Entry, error) {
	var timeout <-chan time.Time
	for {
		entries, err := w.read(wakeIfEmpty)
		if err != nil || len(entries) > 0 {
			return entries, err
		}
		if timeout == nil {
			timeout = time.After(quiet)
		}
		select {
		case <-w.wake:
		case <-timeout:
			// Log entries without events wake no watcher, so only this read advances Reached past them.
			return w.read(noWake)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// The values of read's parameter register.
const (
	wakeIfEmpty = true
	noWake      = false
)

// read returns the available entries without blocking. If there are none and register is true, it registers the
// watcher to be woken by Announce.
func (w *Watcher) read(register bool) ([]Entry, error) {
	f := w.feed
	f.mu.RLock()
	entries, err := w.take()
	f.mu.RUnlock()
	if err != nil || len(entries) > 0 || !register {
		return entries, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	entries, err = w.take() // again, because mu was unlocked in between
	if err == nil && len(entries) == 0 {
		w.waitSet().waiting[w] = struct{}{}
	}
	return entries, err
}

// waitSet returns the set in which this watcher waits.
func (w *Watcher) waitSet() *waitSet {
	if w.renewals {
		return &w.feed.withRenewals
	}
	return &w.feed.withoutRenewals
}

// take returns up to maxEntriesPerRead unread entries, and advances w.next. The caller holds the feed's mu, at least
// for reading.
func (w *Watcher) take() ([]Entry, error) {
	f := w.feed
	if f.endCount != w.endCount { // End was called after this watcher was opened
		return nil, f.endErr
	}
	if oldest := f.lowestStart(w.renewals); w.next < oldest {
		return nil, &CompactedError{oldest}
	}
	// Get the unread entries of each ring that this watcher reads.
	others, renewed := f.history.entriesFrom(w.next), []Entry(nil)
	if w.renewals {
		renewed = f.renewals.entriesFrom(w.next)
	}
	if len(others)+len(renewed) == 0 {
		w.next = max(w.next, f.index+1)
		clear(w.buffer[:cap(w.buffer)]) // so that an idle watcher keeps no events in memory
		return nil, nil
	}
	if w.buffer == nil {
		w.buffer = make([]Entry, 0, maxEntriesPerRead)
	}
	entries := merge(w.buffer, others, renewed) // in index order, and only as many as fit into the buffer
	w.next = entries[len(entries)-1].Index + 1
	if len(entries) == len(others)+len(renewed) { // all were taken, so also skip the later entries without events
		w.next = f.index + 1
	}
	return entries, nil
}

// Close unregisters the watcher, so that it no longer counts towards the limit. It is safe to call it again.
func (w *Watcher) Close() {
	if w.closed {
		return
	}
	w.closed = true
	w.feed.mu.Lock()
	delete(w.waitSet().waiting, w)
	w.feed.mu.Unlock()
	w.feed.watchers.Add(-1)
}

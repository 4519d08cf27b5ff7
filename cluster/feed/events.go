// Package feed keeps a node's recent events, and passes them on to its watchers.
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

// ErrTooManyWatchers: this node serves as many watchers as it may. Another node
// may have room.
var ErrTooManyWatchers = errors.New("too many watchers on this node")

// CompactedError says that events which a watcher has not had are not kept any
// more. It must list what it watches anew.
type CompactedError struct {
	Oldest uint64 // the first index from which on everything is kept
}

func (e *CompactedError) Error() string {
	return fmt.Sprintf("events before index %d are not kept any more", e.Oldest)
}

// entriesAtOnce is the most entries that a watcher takes in one go. It bounds
// what a watcher that is stuck holds on to.
const entriesAtOnce = 64

// Feed keeps the newest events of a node for its watchers (P13).
//
// A watcher is only a place in it: nothing is buffered for one, so a slow
// watcher costs no memory and holds nobody up, and is told when what it has not
// had yet is dropped. All methods may be called from any goroutine.
//
// Renewals are many and interest few, so they are kept apart, and do not push
// anything else out.
type Feed struct {
	max      int           // watchers
	wake     chan struct{} // buffer of one: Announce has something to do
	watchers atomic.Int64  // raised under mu

	mu       sync.RWMutex // guards what follows; watchers read
	history  ring         // all events but renewals
	renewals ring
	index    uint64 // of the last entry, with or without events
	few, all signal // for watchers without and with renewals
	ended    uint64 // counts calls of End
	why      error  // given to the last End
}

// signal is for those who have found nothing to read.
type signal struct {
	due     bool // there is something now
	waiting map[*Watcher]struct{}
}

// wakeAtOnce is how many watchers are woken before others have a turn: if thousands wanted the
// processor at once, Raft's heartbeats would wait behind them.
func wakeAtOnce() int {
	if runtime.GOMAXPROCS(0) == 1 {
		return 8
	}
	return 32
}

// New returns a feed that keeps up to maxEvents events, and as many renewals in addition. It allows maxWatchers
// watchers at a time.
func New(maxEvents, maxWatchers int) *Feed {
	return &Feed{
		max: maxWatchers, wake: make(chan struct{}, 1), history: newRing(maxEvents), renewals: newRing(maxEvents),
		few: signal{waiting: map[*Watcher]struct{}{}}, all: signal{waiting: map[*Watcher]struct{}{}},
	}
}

// Append adds an entry, whose index must be above all before. It copies events
// and does not block on watchers; Announce tells them.
func (f *Feed) Append(index uint64, at time.Time, events []fsm.Event) {
	others, renewed := split(index, events)
	others.Time, renewed.Time = at, at
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index = index
	for _, r := range [...]*ring{&f.history, &f.renewals} {
		if r.oldest > 1 && r.goneUntil.IsZero() { // the first entry after a snapshot
			r.goneUntil = at
		}
	}
	if len(others.Events) > 0 {
		f.history.push(others)
		f.note(&f.few)
	}
	if len(renewed.Events) > 0 {
		f.renewals.push(renewed)
	}
	if len(events) > 0 {
		f.note(&f.all)
	}
}

// split copies events, the renewals apart.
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
		e.Decided = nil // for the leader alone, and not small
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

// note makes an announcement due if anybody waits for it.
func (f *Feed) note(s *signal) {
	if len(s.waiting) == 0 {
		return
	}
	s.due = true
	await.Signal(f.wake)
}

// Reset forgets all events: the state is now that of a snapshot at this index,
// and how it came about is not known.
func (f *Feed) Reset(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index = index
	f.history.clear(index + 1)
	f.renewals.clear(index + 1)
	f.note(&f.few)
	f.note(&f.all)
}

// Due tells when Announce has something to do.
func (f *Feed) Due() <-chan struct{} { return f.wake }

// Kept is how many events the feed has.
func (f *Feed) Kept() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.history.events + f.renewals.events
}

// Announce wakes the watchers that wait for what has been appended. It is not a
// part of Append, so that applying entries does not pay for waking thousands. It
// wakes some at a time.
func (f *Feed) Announce() {
	f.mu.Lock()
	var toWake []map[*Watcher]struct{}
	for _, s := range [...]*signal{&f.few, &f.all} {
		if s.due {
			toWake = append(toWake, s.waiting)
			s.waiting, s.due = map[*Watcher]struct{}{}, false
		}
	}
	f.mu.Unlock()
	woken := 0
	step := wakeAtOnce()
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

// End ends all watches that are open, with this error. New ones are not
// affected.
func (f *Feed) End(why error) {
	f.mu.Lock()
	f.ended++
	f.why = why
	f.few.due, f.all.due = true, true
	f.mu.Unlock()
	f.Announce()
}

// Watchers is how many watches are open.
func (f *Feed) Watchers() int { return int(f.watchers.Load()) }

// Watch opens a watch of everything from an index on, inclusive; 0: of what
// comes after the last entry. An index that has not been reached is waited for.
// With renewals it has those, too. The error is a *CompactedError or
// ErrTooManyWatchers. The caller must Close the watcher.
func (f *Feed) Watch(from uint64, renewals bool) (*Watcher, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if from == 0 {
		from = f.index + 1
	}
	w := &Watcher{feed: f, next: from, renewals: renewals, ended: f.ended, wake: make(chan struct{}, 1)}
	if oldest := f.oldest(renewals); from < oldest {
		return nil, &CompactedError{oldest}
	}
	if f.Watchers() >= f.max {
		return nil, ErrTooManyWatchers
	}
	f.watchers.Add(1)
	return w, nil
}

// Since returns the index from which a watch gets the events from a time on. If some of those may be gone,
// complete is false, and kept is the time from which on it gets all; zero: unknown.
func (f *Feed) Since(t time.Time, renewals bool) (from uint64, kept time.Time, complete bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	shorter := &f.history
	from = f.history.since(t, f.index+1)
	if renewals {
		from = min(from, f.renewals.since(t, from))
		if f.renewals.oldest > f.history.oldest {
			shorter = &f.renewals
		}
	}
	if shorter.oldest == 1 || !shorter.goneUntil.IsZero() && shorter.goneUntil.Before(t) {
		return max(from, shorter.oldest), time.Time{}, true
	}
	// A full ring drops its oldest entry with each new one, so a watch that began there would be overtaken at once.
	entries := shorter.from(shorter.oldest)
	if skip := len(entries) / 16; skip > 0 && 2*shorter.events > shorter.maxEvents {
		return entries[skip].Index, entries[skip-1].Time, false
	}
	return shorter.oldest, shorter.goneUntil, false
}

func (f *Feed) oldest(renewals bool) uint64 {
	if renewals {
		return max(f.history.oldest, f.renewals.oldest)
	}
	return f.history.oldest
}

// Watcher is a place in a node's events. It is for one goroutine.
type Watcher struct {
	feed     *Feed
	next     uint64 // index that is looked at next
	renewals bool
	ended    uint64        // of the feed, when the watch was opened
	wake     chan struct{} // buffer of one: there may be something to read
	buffer   []Entry
	closed   bool
}

// Reached is the index up to which the watcher has had everything.
func (w *Watcher) Reached() uint64 { return w.next - 1 }

// Next returns the next entries that have events, in the order of their indexes
// and each whole; Reached then includes them, and all entries without events
// that were between and after them. It waits for some, but not longer than
// quiet: then there are none, and that is no error. The entries are good until
// the next call.
//
// The error is a *CompactedError, what the watch was ended with, or the
// context's; Reached still holds then, and later calls fail again.
func (w *Watcher) Next(ctx context.Context, quiet time.Duration) ([]Entry, error) {
	var timeout <-chan time.Time
	for {
		entries, err := w.read(true)
		if err != nil || len(entries) > 0 {
			return entries, err
		}
		if timeout == nil {
			timeout = time.After(quiet)
		}
		select {
		case <-w.wake:
		case <-timeout:
			return w.read(false) // entries without events wake nobody
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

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
	if entries, err = w.take(); err == nil && len(entries) == 0 { // still
		w.signal().waiting[w] = struct{}{}
	}
	return entries, err
}

func (w *Watcher) signal() *signal {
	if w.renewals {
		return &w.feed.all
	}
	return &w.feed.few
}

// take is read, called with the feed's lock held.
func (w *Watcher) take() ([]Entry, error) {
	f := w.feed
	if f.ended != w.ended {
		return nil, f.why
	}
	if oldest := f.oldest(w.renewals); w.next < oldest {
		return nil, &CompactedError{oldest}
	}
	// Get the unread entries of each ring that this watcher reads.
	others, renewed := f.history.from(w.next), []Entry(nil)
	if w.renewals {
		renewed = f.renewals.from(w.next)
	}
	if len(others)+len(renewed) == 0 {
		w.next = max(w.next, f.index+1)
		clear(w.buffer[:cap(w.buffer)]) // an idle watcher holds on to nothing
		return nil, nil
	}
	if w.buffer == nil {
		w.buffer = make([]Entry, 0, entriesAtOnce)
	}
	entries := merge(w.buffer, others, renewed) // in index order, and only as many as fit into the buffer
	w.next = entries[len(entries)-1].Index + 1
	if len(entries) == len(others)+len(renewed) { // all were taken, so also skip the later entries without events
		w.next = f.index + 1
	}
	return entries, nil
}

// Close gives the place back. It may be called again.
func (w *Watcher) Close() {
	if w.closed {
		return
	}
	w.closed = true
	w.feed.mu.Lock()
	delete(w.signal().waiting, w)
	w.feed.mu.Unlock()
	w.feed.watchers.Add(-1)
}

package feed

import (
	"context"
	"math"
	"time"
)

// Watcher reads a feed's events in order. It is not safe for concurrent use.
type Watcher struct {
	feed      *Feed
	selection Selection
	next      uint64        // the lowest index that has not been read yet
	endCount  uint64        // Feed.endCount when the watcher was opened; a later End makes them differ
	group     *group        // in which the watcher sleeps or has slept; nil while it reads
	wake      chan struct{} // signalled when there may be something to read; has a buffer of one
	buffer    []Entry       // reused for the results of Next
	closed    bool
}

// Reached returns the index up to which the watcher has read all selected events.
func (w *Watcher) Reached() uint64 { return w.next - 1 }

// Next returns the next entries, in index order. They have all selected events, but may have others, too. If there
// are none yet, it waits for a selected one. If none comes within the timeout quiet, it returns no entries and no
// error. The result is valid until the next call.
//
// Next advances Reached past the returned entries, and also past log entries that had no events for this watcher.
//
// The error is a *CompactedError, the error that was passed to Feed.End, or the cause of ctx. Reached stays correct
// after an error, and later calls fail again.
func (w *Watcher) Next(ctx context.Context, quiet time.Duration) ([]Entry, error) {
	var timeout <-chan time.Time
	for {
		entries, err := w.Read(math.MaxUint64)
		if err != nil || len(entries) > 0 {
			return entries, err
		}
		if timeout == nil {
			timeout = time.After(quiet)
		}
		select {
		case <-w.wake:
		case <-timeout:
			// Log entries without selected events wake no watcher, so only this read advances Reached past them.
			return w.Read(math.MaxUint64)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Read is like Next, but doesn't wait, and reads no entry beyond the index through. Once it has read all that the feed
// has, the watcher falls asleep.
func (w *Watcher) Read(through uint64) ([]Entry, error) {
	f := w.feed
	f.mu.RLock()
	entries, err := w.take(through)
	f.mu.RUnlock()
	if err != nil || len(entries) > 0 || w.group != nil {
		return entries, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	entries, err = w.take(through) // again, because mu was unlocked in between
	if err == nil && len(entries) == 0 && w.next > f.index {
		w.group = w.sleepers().add(w)
	}
	return entries, err
}

// Sleep waits until Announce wakes the watcher, or the timeout has passed. It returns at once unless the last Read has
// put the watcher to sleep. The error is the cause of ctx.
//
// Unlike Next, it also waits if a selected event has arrived, but is not announced yet. So a caller that alternates
// between reading all and sleeping runs no more often than Announce.
func (w *Watcher) Sleep(ctx context.Context, timeout time.Duration) error {
	if w.group == nil {
		return nil
	}
	select {
	case <-w.wake:
	case <-time.After(timeout):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// SkipThrough gives up the events up to an index, as after a *CompactedError. It never goes beyond the feed's last
// entry.
func (w *Watcher) SkipThrough(index uint64) {
	w.feed.mu.RLock()
	defer w.feed.mu.RUnlock()
	w.next = max(w.next, min(index, w.feed.index)+1)
}

// sleepers returns the set in which this watcher sleeps.
func (w *Watcher) sleepers() *sleepers {
	if w.selection.hasRenewals() {
		return &w.feed.withRenewals
	}
	return &w.feed.withoutRenewals
}

// take returns up to maxEntriesPerRead unread entries up to the index through, and advances w.next. The caller holds
// the feed's mu, at least for reading.
func (w *Watcher) take(through uint64) ([]Entry, error) {
	f := w.feed
	if f.endCount != w.endCount { // End was called after this watcher was opened
		return nil, f.endErr
	}
	through = min(through, f.index)
	if g := w.group; g != nil {
		endsLater := through < min(g.endedAt, f.index)
		if g.endedAt == 0 || endsLater {
			w.next = max(w.next, through+1)
			return nil, nil
		}
		w.next = max(w.next, g.endedAt)
		w.group = nil
	}
	renewals := w.selection.hasRenewals()
	if oldest := f.lowestStart(renewals); w.next < oldest && w.next <= through {
		return nil, &CompactedError{oldest}
	}
	// Get the unread entries of each ring that this watcher reads.
	others, renewed := f.history.entriesBetween(w.next, through), []Entry(nil)
	if renewals {
		renewed = f.renewals.entriesBetween(w.next, through)
	}
	if len(others)+len(renewed) == 0 {
		w.next = max(w.next, through+1)
		clear(w.buffer[:cap(w.buffer)]) // so that an idle watcher keeps no events in memory
		return nil, nil
	}
	if w.buffer == nil {
		w.buffer = make([]Entry, 0, maxEntriesPerRead)
	}
	entries := merge(w.buffer, others, renewed) // in index order, and only as many as fit into the buffer
	w.next = entries[len(entries)-1].Index + 1
	if len(entries) == len(others)+len(renewed) { // all were taken, so also skip the later entries without events
		w.next = through + 1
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
	if w.group != nil && w.group.endedAt == 0 {
		w.sleepers().remove(w, w.group)
	}
	w.feed.mu.Unlock()
	w.feed.watchers.Add(-1)
}

package feed

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"fencepost/fsm"
)

// asleep opens a watcher, and lets it fall asleep.
func asleep(t *testing.T, f *Feed, s Selection) *Watcher {
	t.Helper()
	w, err := f.Watch(0, s)
	if err != nil {
		t.Fatal(err)
	}
	if entries, err := w.Read(math.MaxUint64); len(entries) > 0 || err != nil {
		t.Fatal(entries, err)
	}
	return w
}

func TestAnEventWakesOnlyTheWatchersThatHaveSelectedIt(t *testing.T) {
	refusal := fsm.Event{Kind: fsm.EventRefused, Name: "key/1", Lease: "owner/1", Writer: &fsm.Writer{Lease: "writer/1"}}
	for _, tt := range []struct {
		selection Selection
		event     fsm.Event
		wakes     bool
	}{
		{Selection{"a/", All}, fsm.Event{Kind: fsm.EventPut, Name: "a/1"}, true},
		{Selection{"a/1", Values}, fsm.Event{Kind: fsm.EventPut, Name: "a/1"}, true},
		{Selection{"", Values}, fsm.Event{Kind: fsm.EventPut, Name: "a/1"}, true},
		{Selection{"a/12", All}, fsm.Event{Kind: fsm.EventPut, Name: "a/1"}, false},
		{Selection{"b/", All}, fsm.Event{Kind: fsm.EventPut, Name: "a/1", Lease: "b/1"}, false},
		{Selection{"a/", Holders | Values}, fsm.Event{Kind: fsm.EventQueued, Name: "a/1"}, false},
		{Selection{"a/", AllButRenewals}, fsm.Event{Kind: fsm.EventRenewed, Name: "a/1"}, false},
		{Selection{"a/", All}, fsm.Event{Kind: fsm.EventRenewed, Name: "a/1"}, true},
		{Selection{"key/", Refusals}, refusal, true},
		{Selection{"owner/", Refusals}, refusal, true},
		{Selection{"writer/", Refusals}, refusal, true},
		{Selection{"other/", Refusals}, refusal, false},
		{Selection{"a/", Refusals}, fsm.Event{Kind: fsm.EventRestored}, true},
	} {
		f := New(10, 10)
		w := asleep(t, f, tt.selection)
		f.Append(1, time.Time{}, []fsm.Event{tt.event})
		f.Announce()
		if woken := len(w.wake) > 0; woken != tt.wakes || tt.selection.Selects(&tt.event) != tt.wakes {
			t.Errorf("%+v with %+v: woken is %t", tt.selection, tt.event, woken)
		}
	}
}

func TestP13_AWatcherSleepsThroughMoreEventsThanTheFeedKeeps(t *testing.T) {
	f := New(5, 10)
	w := asleep(t, f, Selection{"mine/", AllButRenewals})
	put := func(index uint64, key string) {
		f.Append(index, time.Time{}, []fsm.Event{{Kind: fsm.EventPut, Name: key}})
	}
	for index := range uint64(50) {
		put(index+1, "other")
	}
	if entries, err := w.Read(math.MaxUint64); len(entries) > 0 || err != nil || w.Reached() != 50 {
		t.Fatalf("a heartbeat gets %v, %v, and the position %d", entries, err, w.Reached())
	}
	for index := range uint64(50) {
		put(index+51, "other")
	}
	put(101, "mine/1")
	if entries, err := w.Read(math.MaxUint64); err != nil || len(entries) != 1 || entries[0].Index != 101 {
		t.Fatalf("got %v, %v", entries, err)
	}

	// Its own event is dropped before it reads on.
	w = asleep(t, f, Selection{"mine/", AllButRenewals})
	put(102, "mine/2")
	for index := range uint64(50) {
		put(index+103, "other")
	}
	if _, err := w.Read(math.MaxUint64); !errors.As(err, new(*CompactedError)) || w.Reached() != 101 {
		t.Errorf("got %v at the position %d", err, w.Reached())
	}
}

// Watchers of overlapping prefixes come, go, and read up to any index, while entries arrive and snapshots are loaded.
func TestP13_APositionNeverPassesASelectedEvent(t *testing.T) {
	names := []string{"", "a", "a/", "a/1", "a/2", "b/1"}
	kinds := []fsm.EventKind{fsm.EventPut, fsm.EventGranted, fsm.EventRenewed, fsm.EventQueued}
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		f := New(20, 100)
		unread := map[*Watcher][]uint64{} // the indexes of the selected events
		index, read := uint64(0), 0
		for range 2000 {
			switch action := r.IntN(100); {
			case action < 5 && len(unread) < 10:
				w, _ := f.Watch(0, Selection{names[r.IntN(len(names))], Kinds(1 + r.IntN(int(All)))})
				unread[w] = nil
			case action == 5:
				index += 3
				f.Reset(index)
				for w := range unread {
					unread[w] = append(unread[w], index)
				}
			case action < 60:
				index++
				e := fsm.Event{Kind: kinds[r.IntN(len(kinds))], Name: names[1+r.IntN(len(names)-1)]}
				f.Append(index, time.Time{}, []fsm.Event{e})
				for w := range unread {
					if w.selection.Selects(&e) {
						unread[w] = append(unread[w], index)
					}
				}
			default:
				for w := range unread { // any one
					through := index - min(index, uint64(r.IntN(3)))
					entries, err := w.Read(through)
					for _, e := range entries {
						unread[w] = slices.DeleteFunc(unread[w], func(i uint64) bool { return i == e.Index })
						read++
						if e.Index > through {
							t.Fatalf("seed %d: got entry %d, beyond %d", seed, e.Index, through)
						}
					}
					if len(unread[w]) > 0 && w.Reached() >= unread[w][0] {
						t.Fatalf("seed %d: the position %d has passed %v", seed, w.Reached(), unread[w])
					}
					if err != nil || r.IntN(50) == 0 {
						w.Close()
						delete(unread, w)
					}
					break
				}
			}
		}
		for w := range unread {
			w.Close()
		}
		if left := len(f.withRenewals.groups) + len(f.withoutRenewals.groups) + len(f.withRenewals.lengths) + len(f.withoutRenewals.lengths); left > 0 || read == 0 {
			t.Errorf("seed %d: %d entries were read, and %d records of sleepers are left", seed, read, left)
		}
	}
}

func TestAWatcherIsWokenAfterASnapshotThatSkipsNothing(t *testing.T) {
	f := New(5, 10)
	f.Append(1, time.Time{}, nil)
	w := asleep(t, f, Selection{"a", AllButRenewals})
	f.Reset(1)
	f.Announce()
	<-w.wake
	if entries, err := w.Read(math.MaxUint64); len(entries) > 0 || err != nil {
		t.Fatal(entries, err)
	}
	f.Append(2, time.Time{}, []fsm.Event{{Kind: fsm.EventPut, Name: "a"}})
	f.Announce()
	if len(w.wake) == 0 {
		t.Error("it sleeps on")
	}
}

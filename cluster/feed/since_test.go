package feed

import (
	"testing"
	"time"

	"fencepost/fsm"
)

func TestSinceSaysWhetherEventsAreGone(t *testing.T) {
	f, at := New(4, 1), func(second uint64) time.Time { return time.Unix(int64(second), 0) }
	add := func(index uint64, kind fsm.EventKind) { f.Append(index, at(index), []fsm.Event{{Kind: kind}}) }
	expect := func(since uint64, renewals bool, from uint64, complete bool) {
		t.Helper()
		if got, _, ok := f.Since(at(since), renewals); got != from || ok != complete {
			t.Errorf("since %d: from %d, complete %v; want %d, %v", since, got, ok, from, complete)
		}
	}
	add(1, fsm.EventRenewed)
	add(2, fsm.EventPut)
	expect(0, false, 2, true)
	expect(0, true, 1, true)
	expect(9, false, 3, true)
	for index := uint64(3); index <= 7; index++ {
		add(index, fsm.EventPut)
	}
	expect(3, false, 4, false)
	expect(4, false, 4, true)
	expect(6, true, 6, true)
	f.Reset(20)
	expect(30, false, 21, false)
	add(21, fsm.EventPut)
	expect(10, false, 21, false)
	expect(22, false, 22, true)
}

// The entry that is dropped last need not have the latest time: a new leader's wall clock may be behind.
func TestSinceNoticesGoneEventsAfterTheClockWentBack(t *testing.T) {
	f := New(2, 1)
	for i, second := range []int64{100, 50, 51, 52} {
		f.Append(uint64(i+1), time.Unix(second, 0), []fsm.Event{{Kind: fsm.EventPut}})
	}
	if _, _, complete := f.Since(time.Unix(90, 0), false); complete {
		t.Error("the events since 90 are said to be complete, although that of 100 is gone")
	}
}

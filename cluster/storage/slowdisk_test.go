package storage

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

func TestEntriesBehindASlowWriteShareTheNextOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		for index := uint64(2); index <= 5; index++ {
			if err := o.StoreLog(entryOf(index, ledTerm)); err != nil {
				t.Fatal(err)
			}
		}
		var got raft.Log
		last, _ := o.LastIndex()
		if err := o.GetLog(4, &got); err != nil || got.Data[0] != 4 || last != 5 {
			t.Errorf("entry 4 to be sent: %v, %v; the last is %d, want 5", got, err, last)
		}
		written := returned(func() { _ = o.WaitWritten(5) })
		newTerm := returned(func() { _ = o.SetUint64([]byte(termKey), ledTerm+1) })
		snapshot := returned(func() {
			_, _ = snapshotsAfterLog{raft.NewDiscardSnapshotStore(), o}.Create(1, 4, ledTerm, raft.Configuration{}, 0, nil)
		})

		h.leave <- nil
		if written() || newTerm() || snapshot() || o.CommitLimit() != 2 {
			t.Errorf("after the first write: written %v, new term %v, snapshot %v, commit limit %d; want all to wait at 2",
				written(), newTerm(), snapshot(), o.CommitLimit())
		}
		h.leave <- nil
		if !written() || !newTerm() || !snapshot() {
			t.Error("the second write did not carry all queued entries")
		}
	})
}

func TestEntriesQueueOnlyWhileTheyHaveRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t) // which has room for nine
		for index := uint64(2); index <= 10; index++ {
			if err := o.StoreLog(entryOf(index, ledTerm)); err != nil {
				t.Fatal(err)
			}
		}
		stored := returned(func() { _ = o.StoreLog(entryOf(11, ledTerm)) })
		time.Sleep(time.Second)
		if stored() {
			t.Error("the tenth entry did not wait")
		}
		close(h.leave)
		if !stored() {
			t.Error("the tenth entry waits though the others are written")
		}
	})
}

func TestP9_FollowersStandInForASlowDiskOnlyWithAMajorityOfTheirOwn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		defer close(h.leave)
		for index := uint64(2); index <= 3; index++ {
			if err := o.StoreLog(entryOf(index, ledTerm)); err != nil {
				t.Fatal(err)
			}
		}
		followersHave := func(index, term uint64) bool { return index <= 2 && term == ledTerm }
		second := returned(func() { _ = o.WaitDurable(2, followersHave) })
		third := returned(func() { _ = o.WaitDurable(3, followersHave) })
		time.Sleep(time.Second)
		if !second() || third() || o.CommitLimit() != 2 {
			t.Errorf("entry 2 is durable: %v, entry 3: %v, commit limit %d; want true, false, 2", second(), third(), o.CommitLimit())
		}
	})
}

func TestOnlyLastingSlownessMakesADiskSlow(t *testing.T) {
	const quick, stall = time.Millisecond, 4900 * time.Millisecond
	for name, tt := range map[string]struct {
		flushes []time.Duration
		bytes   int
		want    time.Duration
	}{
		"one stall":           {flushes: []time.Duration{quick, stall, quick}},
		"two stalls in a row": {flushes: []time.Duration{quick, stall, stall, quick}},
		"three":               {flushes: []time.Duration{quick, stall, stall, stall}, want: stall},
		"a short spell":       {flushes: []time.Duration{quick, time.Second, time.Second, time.Second, time.Second}},
		"recovered":           {flushes: []time.Duration{stall, stall, stall, quick, quick}},
		"large writes":        {flushes: []time.Duration{2 * time.Second, 2 * time.Second, 2 * time.Second, 2 * time.Second}, bytes: 8 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var m flushMeter
				for _, took := range tt.flushes {
					_ = m.measure(tt.bytes, func() error { time.Sleep(took); return nil })
				}
				if got := m.read().Slow; got != tt.want {
					t.Errorf("got %s, want %s", got, tt.want)
				}
			})
		})
	}
}

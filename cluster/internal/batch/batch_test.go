package batch

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/internal/gate"
	"fencepost/fsm/fsmpb"
)

func putOf(key string, token uint64) *fsmpb.Write {
	return &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: token}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: key}}}
}

// Clients that have their answers come back with the next request. The next entry waits for them, but
// not for long.
func TestAnEntryWaitsForThoseWhoComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(gate.Write, JoinWrites, nil, nil, nil)
		now := false // the last one that was added should not wait
		due := func() bool {
			synctest.Wait()
			was := now
			now = false
			select {
			case <-s.wake:
				return true
			default:
				return was
			}
		}
		add := func(n int) {
			for range n {
				now = s.add(&Proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
			}
		}
		due()
		add(3)
		if !due() {
			t.Error("the first requests of all have to wait")
		}
		s.take()
		add(4)
		if due() {
			t.Error("an entry is due while another is in flight")
		}
		s.ended(3, time.Millisecond)
		add(2)
		if due() {
			t.Error("one that was answered is not back, and the next entry is due")
		}
		add(1)
		if !due() {
			t.Error("all are back, and no entry is due")
		}
		if taken, _, _ := s.take(); len(taken) != 7 {
			t.Errorf("the next entry has %d of 7", len(taken))
		}
		add(1)
		s.ended(7, time.Hour)
		if time.Sleep(patienceLimit - time.Nanosecond); due() {
			t.Error("an entry is due before anybody is back")
		}
		if time.Sleep(time.Nanosecond); !due() {
			t.Error("an entry waits for longer than the limit")
		}
		s.take()
		s.ended(2, time.Millisecond)
		time.Sleep(time.Second)
		due()
		if add(1); !due() {
			t.Error("after a pause, a request has to wait for others")
		}
	})
}

// Only a crowd that came back in time gets the long wait. Few clients, and clients that pause, must not pay for it.
func TestHowLongAnEntryWaits(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		entries []int         // how many requests come for each
		took    time.Duration // how long each takes to commit
		want    time.Duration // how long the last one waits
	}{
		"a crowd came once":                  {[]int{minCrowd, 1}, ms, 2 * ms},
		"a crowd came back, and is late now": {[]int{minCrowd, minCrowd, 1}, ms, 4 * ms},
		"the long wait has a limit":          {[]int{minCrowd, minCrowd, 1}, 3 * ms, patienceLimit},
		"only a straggler is late":           {[]int{minCrowd, minCrowd, minCrowd - 1}, ms, 2 * ms},
		"a few came back":                    {[]int{minCrowd - 1, minCrowd - 1, 1}, ms, 2 * ms},
		"the last wait timed out":            {[]int{minCrowd + 1, minCrowd + 1, minCrowd, 1}, ms, 2 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(gate.Write, JoinWrites, nil, nil, nil)
			<-s.wake
			entry := func(requests int) (waited time.Duration) {
				began := time.Now()
				for range requests {
					s.add(&Proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
				}
				for !s.due() {
					<-s.wake
				}
				taken, _, _ := s.take()
				s.ended(len(taken), tt.took)
				return time.Since(began)
			}
			var got time.Duration
			for _, requests := range tt.entries {
				got = entry(requests)
			}
			if got != tt.want {
				t.Errorf("%s: the last entry waited %s, want %s", name, got, tt.want)
			}
		})
	}
}

func TestAnEntryOfWritesIsBounded(t *testing.T) {
	calls := func(n int, size int64, ops int) (all []*Proposal) {
		for i := range n {
			w := &fsmpb.Write{}
			for k := range ops {
				w.Ops = append(w.Ops, &fsmpb.WriteOp{Key: fmt.Sprint(i, k)})
			}
			all = append(all, &Proposal{size: size, command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}}})
		}
		return all
	}
	for _, tt := range []struct {
		waiting []*Proposal
		want    int
	}{
		{calls(2*maxSharedOps, 1, 1), maxSharedOps},
		{calls(10, 1, maxSharedOps/4), 4},
		{calls(10, maxSharedBytes/4, 1), 4},
		{calls(10, 2*maxSharedBytes, 1), 1},
		{calls(10, 1, 2*maxSharedOps), 1},
	} {
		if _, got := JoinWrites(tt.waiting); got != tt.want {
			t.Errorf("%d writes of %d bytes are joined, want %d", got, tt.waiting[0].size, tt.want)
		}
	}
}

// Requests wait for the next entry in the order of the time that their leases have left.
func TestP7_TheLeastTimeLeftIsRenewedFirst(t *testing.T) {
	s := New(gate.Leader, JoinRenewals, nil, nil, nil)
	for i, left := range []uint64{5000, 100, 9000, 100, 300} {
		s.add(&Proposal{rank: left, command: RenewalsOf([]*fsmpb.Renewal{{Name: fmt.Sprint(i)}})})
	}
	var got []string
	_, c, _ := s.take()
	for _, r := range c.GetRenew().Renewals {
		got = append(got, r.Name)
	}
	if want := []string{"1", "3", "4", "0", "2"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

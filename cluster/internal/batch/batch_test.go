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
	s := New(gate.Leader, JoinRenewals, nil, nil, nil, func() time.Duration { return 0 })
	for i, left := range []uint64{5000, 100, 9000, 100, 300} {
		s.add(&Proposal{urgency: Urgency{Rank: left}, command: RenewalsOf([]*fsmpb.Renewal{{Name: fmt.Sprint(i)}})})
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

func TestACommandOnlyWaitsForTheEntryInFlight(t *testing.T) {
	s := New(gate.Write, JoinWrites, nil, nil, nil, func() time.Duration { return 0 })
	add := func() (now bool) {
		return s.add(&Proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
	}
	if !add() {
		t.Error("the first command has to wait")
	}
	s.take()
	for range 3 {
		if add() || s.due() {
			t.Error("an entry is due while another is in flight")
		}
	}
	s.ended()
	if taken, _, _ := s.take(); len(s.wake) != 1 || len(taken) != 3 {
		t.Errorf("woken %d times, and the next entry has %d of 3", len(s.wake), len(taken))
	}
	if s.ended(); !add() {
		t.Error("after an entry of three, a lone command has to wait for others")
	}
}

func TestAtTheLimitOfOverlappingEntriesACommandWaitsOnlyForTheOldest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(gate.Write, JoinWrites, nil, nil, nil, func() time.Duration { return time.Millisecond })
		for i := range maxOverlapping + 1 {
			s.add(&Proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
			if taken, _, _ := s.take(); (len(taken) == 0) != (i == maxOverlapping) {
				t.Fatalf("with %d entries in flight, %d commands were taken", i, len(taken))
			}
			time.Sleep(time.Second)
		}
		s.ended()
		if !s.due() || len(s.wake) == 0 {
			t.Error("the command still waits")
		}
	})
}

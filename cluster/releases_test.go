package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm/fsmpb"
)

// releaseTogether has the leases' releases wait while the gate is full, calls meanwhile, opens the gate,
// and returns the answers.
func (n *simNode) releaseTogether(meanwhile func(), leases ...*fsmpb.Outcome) []Reply[*fsmpb.Outcome] {
	t := n.s.t
	t.Helper()
	replies, errs := make([]Reply[*fsmpb.Outcome], len(leases)), make(chan error, len(leases))
	open := n.fill()
	for i, l := range leases {
		go func() {
			var err error
			replies[i], err = n.Release(t.Context(), time.Now(), &fsmpb.Release{Name: l.Name, Token: l.Token})
			errs <- err
		}()
		synctest.Wait()
	}
	meanwhile()
	open()
	for range leases {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
	return replies
}

func (n *simNode) acquireSeveral(count int) (leases []*fsmpb.Outcome) {
	for i := range count {
		leases = append(leases, n.mustAcquire(fmt.Sprint("job/", i), time.Hour))
	}
	return leases
}

// waitFor queues a request for a lease. The channel gets its token.
func (n *simNode) waitFor(name string) <-chan uint64 {
	token := make(chan uint64, 1)
	go func() {
		c := &fsmpb.Acquire{Name: name, Holder: "waiter", TtlMs: 60_000, WaitMs: 60_000, Request: &fsmpb.Request{Key: "waits", Path: name}}
		r, err := n.Acquire(n.s.t.Context(), time.Now(), c, AcquireOptions{})
		if err != nil {
			n.s.t.Error(err)
		}
		token <- r.Outcome.GetToken()
	}()
	time.Sleep(100 * time.Millisecond)
	return token
}

func TestReleasesShareAnEntryAndEachGetsItsAnswer(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		const full = 256
		leases := l.acquireSeveral(full + 2)
		leases[1] = &fsmpb.Outcome{Name: leases[1].Name, Token: 1 << 40}
		inEntry := map[uint64]int{}
		replies := l.releaseTogether(func() {}, leases...)
		for i, r := range replies {
			if inEntry[r.Index]++; r.Outcome.Name != leases[i].Name || r.Outcome.Released != (i != 1) {
				t.Errorf("release of %s: %v", leases[i].Name, r.Outcome)
			}
		}
		if len(inEntry) != 2 || inEntry[replies[0].Index] != full {
			t.Errorf("releases by entry: %v, want a full entry and one more", inEntry)
		}
		s.sameEverywhere()
	})
}

func TestP12_AnAwaitedReleaseHandsOverInItsOwnEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		leases := l.acquireSeveral(3)
		granted := l.waitFor(leases[1].Name)
		r := l.releaseTogether(func() {}, leases...)
		if token := <-granted; token != r[1].Index || r[0].Index != r[2].Index || r[0].Index == token {
			t.Errorf("the waiter has token %d, and the releases are in entries %d, %d and %d", token, r[0].Index, r[1].Index, r[2].Index)
		}
	})
}

func TestP12_WaitersThatArriveBeforeASharedReleaseAreGrantedAtOnce(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		leases := l.acquireSeveral(2)
		both := &fsmpb.Releases{}
		var waiters []<-chan uint64
		for _, lease := range leases {
			waiters = append(waiters, l.waitFor(lease.Name))
			both.Releases = append(both.Releases, &fsmpb.Release{Name: lease.Name, Token: lease.Token})
		}
		began := time.Now()
		r, err := l.proposer.propose(t.Context(), began, &fsmpb.Command{Op: &fsmpb.Command_Releases{Releases: both}})
		if err != nil {
			t.Fatal(err)
		}
		first, second := <-waiters[0], <-waiters[1]
		if took := time.Since(began); first <= r.Index || second <= first || took > 10*time.Millisecond {
			t.Errorf("released by entry %d; tokens %d and %d after %s", r.Index, first, second, took)
		}
	})
}

package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fencepost/cluster/feed"
	"fencepost/fsm"
)

func TestP13_ARestartedNodeIsNotReadyBeforeItHasCaughtUp(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		f := s.nodes[slices.IndexFunc(s.nodes, func(n *simNode) bool { return n != l })]
		s.sameEverywhere()
		if err := f.life.Member().Raft.Snapshot().Error(); err != nil { // so that it knows the members at its start
			t.Fatal(err)
		}
		f.crash()
		token := l.mustAcquire("l", time.Hour).Token
		for range 3 * maxAppendEntries {
			if _, err := l.put("k", token, "v"); err != nil {
				t.Fatal(err)
			}
		}
		want := l.Status().Index
		f.store.each.Store(int64(50 * time.Millisecond))
		f.restart()
		refusals := 0
		for began := time.Now(); f.Ready() != nil; time.Sleep(700 * time.Microsecond) {
			if time.Since(began) > 30*time.Second {
				t.Fatalf("not ready: %v", f.Ready())
			}
			w, err := f.Watch(0, feed.Selection{Kinds: feed.AllButRenewals})
			if errors.Is(err, ErrCatchingUp) {
				refusals++
			} else if err == nil && w.Reached() < want {
				t.Fatalf("a watch from now on begins at %d, before %d", w.Reached(), want)
			}
			if info, _ := f.Read(t.Context(), true, func(*fsm.State) {}); info.Index < want && info.Lag < time.Since(began) {
				t.Fatalf("a stale read from before the restart claims a lag of %s after %s", info.Lag, time.Since(began))
			}
		}
		if got := f.Status().Index; got < want || refusals == 0 {
			t.Errorf("ready at index %d, want %d; %d watches refused", got, want, refusals)
		}
	})
}

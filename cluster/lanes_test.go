package cluster

import (
	"errors"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// announce records which format a member understands.
func (s *sim) announce(member int, understands uint32) {
	server := s.servers[member]
	s.leader().record(s.t, &fsmpb.Node{Name: server.Addr, Id: server.ID, RaftAddr: server.Addr, HttpAddr: server.Addr + ":80", Voter: true, Understands: understands})
}

func (n *simNode) remembered() (count int) {
	n.machine.View(func(s *fsm.State) { count = s.Counts().Requests })
	return count
}

func (n *simNode) putUnder(key string, token uint64) (*fsmpb.Outcome, error) {
	w := putOf("k", token)
	w.Request = &fsmpb.Request{Key: key, Path: "PUT /v1/kv/k", Digest: []byte("d")}
	r, err := n.Write(n.s.t.Context(), time.Now(), w)
	return r.Outcome, err
}

// While a member understands only format 1, no entry needs more, and no request fails. A retry is applied once,
// on whichever side of the upgrade its first attempt was.
func TestP14_LanesAndSharedReleasesWaitForTheLastMember(t *testing.T) {
	inMixedSim(t, 1, func(t *testing.T, s *sim, old int) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		version := func(key string) uint64 {
			t.Helper()
			o, err := l.putUnder(key, token)
			if err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("put under %s: %v, %v", key, o, err)
			}
			return o.Version
		}
		var lane wire.Lane
		records := l.remembered()
		version(lane.NextKey(0))
		before := lane.NextKey(0)
		first := version(before)
		released := l.releaseTogether(func() {}, l.acquireSeveral(3)...)
		for i := token; i <= l.Status().Index; i++ {
			if c := l.command(i); c != nil && fsm.Needs(c) != 1 {
				t.Errorf("entry %d needs format %d: %v", i, fsm.Needs(c), c)
			}
		}
		if added := l.remembered() - records; added != 2 || !released[2].Outcome.Released {
			t.Errorf("with an old member: %d records of 2 writes; release: %v", added, released[2].Outcome)
		}

		s.announce(old, fsm.SinceLanes)
		if again := version(before); again != first {
			t.Errorf("the retry after the upgrade has version %d, want %d", again, first)
		}
		version(lane.NextKey(0))
		after := lane.NextKey(0)
		first = version(after)
		released = l.releaseTogether(func() {}, l.acquireSeveral(3)...)
		if added := l.remembered() - records; added != 3 || released[0].Index != released[2].Index {
			t.Errorf("upgraded: %d records, want one more; releases in entries %d and %d, want one", added, released[0].Index, released[2].Index)
		}

		s.announce(old, 0) // as one that is joining
		if again := version(after); again != first {
			t.Errorf("the retry beside a member of unknown version has version %d, want %d", again, first)
		}
		s.sameEverywhere()
	})
}

func TestP11_AnOpenLaneNeedsNoRoom(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		var lane wire.Lane
		if _, err := l.putUnder(lane.NextKey(0), token); err != nil {
			t.Fatal(err)
		}
		l.cfg.MaxRequests, l.cfg.ReservedRequests = l.remembered(), 0
		var full *QuotaError
		if _, err := l.putUnder(new(wire.Lane).NextKey(0), token); !errors.As(err, &full) {
			t.Errorf("a new lane in a full table: %v", err)
		}
		if o, err := l.putUnder(lane.NextKey(0), token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Errorf("write: %v, %v", o, err)
		}
		other, err := l.acquire("other", time.Hour, lane.NextKey(0))
		if err != nil || other.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("acquire: %v, %v", other, err)
		}
		key := lane.NextKey(0)
		for range 2 {
			r, err := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "other", Token: other.Token, Request: &fsmpb.Request{Key: key, Path: "release"}})
			if err != nil || !r.Outcome.Released {
				t.Errorf("release and its retry: %v, %v", r.Outcome, err)
			}
		}
		if n := l.remembered(); n != l.cfg.MaxRequests {
			t.Errorf("%d records, above the limit of %d", n, l.cfg.MaxRequests)
		}
	})
}

package cluster

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

func requestUnder(key string) *fsmpb.Request {
	return &fsmpb.Request{Key: key, Path: "p", Digest: []byte("d")}
}

func (n *simNode) deletePrefix(prefix string, asOf uint64, key string) (*fsmpb.Outcome, error) {
	c := &fsmpb.DeletePrefix{Prefix: prefix, AsOf: asOf, Limit: 10, Request: requestUnder(key)}
	r, err := n.DeletePrefix(n.s.t.Context(), time.Now(), c)
	return r.Outcome, err
}

// putAndAcquireAgain leaves a key whose watermark is older than its owner's token, and returns that token.
func (n *simNode) putAndAcquireAgain(key, lease string) uint64 {
	t := n.s.t
	t.Helper()
	token := n.mustAcquire(lease, time.Hour).Token
	n.putWants(key, token, fsmpb.Code_CODE_OK)
	if _, err := n.Release(t.Context(), time.Now(), &fsmpb.Release{Name: lease, Token: token}); err != nil {
		t.Fatal(err)
	}
	return n.mustAcquire(lease, time.Hour).Token
}

func (n *simNode) putWants(key string, token uint64, want fsmpb.Code) (version uint64) {
	n.s.t.Helper()
	r, err := n.Write(n.s.t.Context(), time.Now(), putOf(key, token))
	o := r.Outcome
	if err != nil || o.Code != want {
		n.s.t.Fatalf("put %s with token %d: got %v, %v, want %s", key, token, o, err, want)
	}
	return o.Version
}

func TestP16_AKeyDeletedByPrefixStaysWithItsLiveOwner(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		owner := l.putAndAcquireAgain("k", "db")
		if o, err := l.deletePrefix("k", 0, "once"); err != nil || o.Deletion.GetKeys() != 1 {
			t.Fatalf("got %v, %v, want one key deleted", o, err)
		}
		time.Sleep(12 * time.Second)
		l.putWants("k", l.mustAcquire("other", time.Hour).Token, fsmpb.Code_CODE_WRONG_LEASE)
		l.putWants("k", owner, fsmpb.Code_CODE_OK)
		s.sameEverywhere()
	})
}

// All nodes of an old cluster were stopped for the upgrade, and one has not registered since.
func TestP14_BesideAStaleRecordNewerCommandsAreRefused(t *testing.T) {
	inMixedSim(t, 1, func(t *testing.T, s *sim, old int) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		_, forced := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "db", Token: token, Forced: true})
		_, unblock := l.Unblock(t.Context(), time.Now(), &fsmpb.Unblock{Names: []string{"db"}, Request: requestUnder("a")})
		_, backup := l.RecordBackup(t.Context(), time.Now(), &fsmpb.BackupSaved{Request: requestUnder("b")})
		for _, err := range []error{forced, unblock, backup, l.CheckUnderstood(fsm.SinceLargeStates)} {
			if older, ok := errors.AsType[*NotUnderstoodError](err); !ok || older.Member != s.servers[old].Addr {
				t.Errorf("got %v, want a refusal that names the member", err)
			}
		}
		if got := l.neededSince(0); got != 1 {
			t.Errorf("an entry needs format %d", got)
		}
	})
}

// Format 3 has deletions by prefix, but can't keep the owner.
func TestP16_BesideAStaleRecordNoDeletionLosesAnOwner(t *testing.T) {
	inMixedSim(t, 3, func(t *testing.T, s *sim, old int) {
		l := s.leader()
		owner := l.putAndAcquireAgain("current2", "db")
		_, err := l.deletePrefix("current", 0, "second")
		if older, ok := errors.AsType[*NotUnderstoodError](err); !ok || older.Member != s.servers[old].Addr {
			t.Fatalf("got %v, want a refusal that names the member", err)
		}

		s.announce(old, fsm.Understands)
		if o, err := l.deletePrefix("current", 0, "second"); err != nil || o.Deletion.GetKeys() != 1 {
			t.Fatalf("after the upgrade: got %v, %v, want one key deleted", o, err)
		}
		time.Sleep(12 * time.Second)
		l.putWants("current2", l.mustAcquire("other", time.Hour).Token, fsmpb.Code_CODE_WRONG_LEASE)
		l.putWants("current2", owner, fsmpb.Code_CODE_OK)
		s.sameEverywhere()
	})
}

func TestP11_DeletingByPrefixIsRememberedInAFullTable(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		listed := l.putWants("k", l.mustAcquire("db", time.Hour).Token, fsmpb.Code_CODE_OK)
		l.setLimits(func(c *Config) { c.MaxRequests, c.ReservedRequests = 0, 0 })
		for _, attempt := range []string{"first attempt", "retry"} {
			if o, err := l.deletePrefix("k", listed, "once"); err != nil || o.Deletion.GetKeys() != 1 {
				t.Errorf("%s: got %v, %v, want one key deleted", attempt, o, err)
			}
		}

		remembered := l.remembered()
		l.setLimits(func(c *Config) { c.ReservedRequests = remembered - maintenanceRequests })
		if o, err := l.deletePrefix("k", listed, "another"); !errors.As(err, new(*QuotaError)) {
			t.Errorf("without any room: got %v, %v, want a refusal", o, err)
		}
		if o, err := l.deletePrefix("k", listed, "once"); err != nil || o.Deletion.GetKeys() != 1 {
			t.Errorf("a retry without any room: got %v, %v, want one key deleted", o, err)
		}
		s.sameEverywhere()
	})
}

func TestP11_UpkeepOpensALane(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		for name, call := range map[string]func(*fsmpb.Request) (Reply[*fsmpb.Outcome], error){
			"delete by prefix": func(id *fsmpb.Request) (Reply[*fsmpb.Outcome], error) {
				return l.DeletePrefix(t.Context(), time.Now(), &fsmpb.DeletePrefix{Prefix: "k", Limit: 1, Request: id})
			},
			"unblock": func(id *fsmpb.Request) (Reply[*fsmpb.Outcome], error) {
				return l.Unblock(t.Context(), time.Now(), &fsmpb.Unblock{Request: id})
			},
			"backup saved": func(id *fsmpb.Request) (Reply[*fsmpb.Outcome], error) {
				return l.RecordBackup(t.Context(), time.Now(), &fsmpb.BackupSaved{Request: id})
			},
		} {
			var lane wire.Lane
			earlier, later := lane.NextKey(0), lane.NextKey(0)
			var got []fsmpb.Code
			for _, key := range []string{later, earlier} {
				r, err := call(requestUnder(key))
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, r.Outcome.Code)
			}
			if want := "[CODE_OK CODE_KEY_EXPIRED]"; fmt.Sprint(got) != want {
				t.Errorf("%s, and then an earlier request of its lane: got %v, want %s", name, got, want)
			}
		}
	})
}

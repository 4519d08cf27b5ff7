package cluster

import (
	"errors"
	"testing"
	"time"

	"fencepost/fsm/fsmpb"
)

// Without room to remember it, a step is proposed only if a retry can't delete newer keys.
func TestP11_DeletingByPrefixWithoutRoomForItsOutcome(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		put := func() uint64 {
			o, err := l.put("k", token, "v")
			if err != nil {
				t.Fatal(err)
			}
			return o.Version
		}
		remove := func(asOf uint64) (*fsmpb.Deletion, error) {
			r, err := l.DeletePrefix(t.Context(), time.Now(), &fsmpb.DeletePrefix{Prefix: "k", AsOf: asOf, Limit: 10, Request: &fsmpb.Request{Key: "once", Path: "p"}})
			return r.Outcome.GetDeletion(), err
		}
		listed := put()
		l.setLimits(func(c *Config) { c.MaxRequests, c.ReservedRequests = 0, 0 })
		if d, err := remove(0); !errors.As(err, new(*QuotaError)) {
			t.Fatalf("without as_of: got %v, %v, want a refusal", d, err)
		}
		if d, err := remove(listed); err != nil || d.GetKeys() != 1 {
			t.Fatalf("with as_of: got %v, %v, want one key deleted", d, err)
		}
		put()
		if d, err := remove(listed); err != nil || d.GetKept() != 1 {
			t.Errorf("its retry: got %v, %v, want the newer key kept", d, err)
		}
		s.sameEverywhere()
	})
}

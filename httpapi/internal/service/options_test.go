package service

import (
	"errors"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/bubble"
)

func TestOptionsReachANode(t *testing.T) { bubble.Test(t, checkOptions) }

func checkOptions(t *testing.T) {
	s, as, _ := newService(t)
	s.node = startNode(t)
	acquire := func(name, key string, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], *fsmpb.Cancel, error) {
		q := Acquire{Attempt: Attempt{Received: time.Now(), AtLeader: true, Key: IdempotencyKey{text: key}}, Name: name, AcquireRequest: s.limits.AcquireDefaults()}
		q.Holder, q.WaitMS = key, 60_000
		c, _, err := s.acquireCommand(as("alice"), &q)
		if err != nil {
			t.Fatal(err)
		}
		reply, err := s.acquireWhileAllowed(t.Context(), as("alice"), q.Received, c, o)
		return reply, &fsmpb.Cancel{Name: name, Principal: c.Principal, Request: c.Request}, err
	}
	queued := 0
	count := func() { queued++ }

	held, cancel, err := acquire("jobs/a", "first", cluster.AcquireOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := s.node.Withdraw(t.Context(), cancel); err != nil || r.Outcome.Cancelled {
		t.Errorf("withdrawing a delivered lease: got %v, %v, want it spared", r.Outcome, err)
	}
	renewals := []*fsmpb.Renewal{{Name: "jobs/a", Token: held.Outcome.Token, Principal: "alice"}}
	if _, err := s.node.Renew(t.Context(), renewals, cluster.RenewOptions{Queued: count}); err != nil || queued != 1 {
		t.Errorf("a renewal: got %v and %d calls of Queued, want 1", err, queued)
	}
	if r, _, err := acquire("jobs/a", "second", cluster.AcquireOptions{Queued: count, Forwarded: true}); err != nil || queued != 2 || r.Claim == 0 {
		t.Errorf("a forwarded wait: got %v, %d calls of Queued and claim %d, want 2 and a claim", err, queued, r.Claim)
	}
	if _, _, err := acquire("jobs/b", "third", cluster.AcquireOptions{Disconnected: func() bool { return true }}); !errors.Is(err, cluster.ErrOutcomeUnknown) {
		t.Errorf("a client that has gone: got %v, want an unknown outcome", err)
	}
}

package service

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

// startNode starts a real cluster of one node in fake time, and returns when it leads.
func startNode(t *testing.T) *cluster.Node {
	t.Helper()
	cfg := cluster.DefaultConfig()
	cfg.SmallTokens = true // fake time begins in 2000, which counts as a clock that is not set
	cfg.Name, cfg.HTTPAddr, cfg.RaftAddr = "n1", "n1:80", "n1:81"
	cfg.Logger = hclog.NewNullLogger()
	cfg.Exit = func(why string) { t.Error(why) }
	store := raft.NewInmemStore()
	_, transport := raft.NewInmemTransport("n1:81")
	node, err := cluster.OpenOn(cfg, cluster.StandIns{
		ID: "id1", ClusterID: "c1", Voters: map[string]string{"id1": "n1:81"},
		Logs: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore(), Transport: transport,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	time.Sleep(10 * time.Second)
	return node
}

// revokingNode takes the caller's permissions away once its acquire has been admitted.
type revokingNode struct {
	Node
	caller *Caller
}

func (n revokingNode) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	n.caller.Principal = "bob"
	time.Sleep(time.Millisecond)
	return n.Node.Acquire(ctx, received, c, options)
}

func TestP7_P10_AnAcquireThatIsRevokedBeforeItsAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		key       IdempotencyKey
		delivered bool // an earlier attempt was answered with the lease
		want      wire.Code
		wantHeld  bool
	}{
		"is refused, and leaves no lease":     {key: IdempotencyKey{}, want: wire.CodeForbidden},
		"succeeds if it can't be cancelled":   {key: Unremembered(), wantHeld: true},
		"takes no delivered lease back again": {key: IdempotencyKey{text: "k"}, delivered: true, want: wire.CodeOutcomeUnknown, wantHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s, as, _ := newService(t)
				s.node = startNode(t)
				q := Acquire{Attempt: Attempt{Received: time.Now(), AtLeader: true, Key: c.key}, Name: "jobs/a", AcquireRequest: s.limits.AcquireDefaults()}
				q.Holder = "h"
				if c.delivered {
					if _, err := s.Acquire(t.Context(), as("alice"), q); err != nil {
						t.Fatal(err)
					}
				}
				caller := as("alice")
				s.node = revokingNode{s.node, caller}

				_, refusal := s.Acquire(t.Context(), caller, q)
				time.Sleep(5 * time.Second)

				lease, err := s.GetLease(t.Context(), as("alice"), Read{Attempt: q.Attempt, Name: q.Name})
				if err != nil {
					t.Fatal(err)
				}
				var got wire.Code
				if refusal != nil {
					got = codeOfError(problem.Of(refusal, true))
				}
				if got != c.want || lease.Value.Held != c.wantHeld {
					t.Errorf("got %q (%v) and held %t, want %q and %t", got, refusal, lease.Value.Held, c.want, c.wantHeld)
				}
			})
		})
	}
}

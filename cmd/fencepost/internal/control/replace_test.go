package control

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
)

// startHeld starts a real node in fake time. It returns the node, and the token that holds its lease "job" for a minute.
func startHeld(t *testing.T) (*Node, uint64) {
	t.Helper()
	cfg := cluster.DefaultConfig()
	cfg.SmallTokens = true // fake time begins in 2000, which counts as a clock that is not set
	cfg.Name = "n1"
	cfg.HTTPAddr = "n1:80"
	cfg.RaftAddr = "n1:81"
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
	time.Sleep(10 * time.Second) // until it leads

	held, err := node.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "job", Holder: "first", TtlMs: 60_000}, cluster.AcquireOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return Wrap(node), held.Outcome.Token
}

// beginReplacement returns the name of the successor for the lease "job".
func beginReplacement(t *testing.T, n *Node) string {
	t.Helper()
	a, err := n.replace(t.Context(), request{Name: "job"})
	if err != nil {
		t.Fatal(err)
	}
	return a.Successor.Holder
}

// The embedded node has Acquire and Renew, too. If the API called those, nobody would be replaced.
func TestTheAPICallsTheWrapper(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, formerTokens := startHeld(t)
		api := httpapi.New(n, httpapi.Options{})
		defer api.Close()
		for _, call := range []struct{ verb, body string }{
			{"acquire", fmt.Sprintf(`{"holder":%q,"wait_ms":5000}`, beginReplacement(t, n))},
			{"renew", fmt.Sprintf(`{"token":%d}`, formerTokens)},
		} {
			w := httptest.NewRecorder()
			api.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/leases/job/"+call.verb, strings.NewReader(call.body)))
			if w.Code != http.StatusOK {
				t.Errorf("%s: got %d %s, want 200", call.verb, w.Code, w.Body)
			}
		}
	})
}

func TestAcquirePassesOnItsOptions(t *testing.T) {
	for _, isSuccessor := range []bool{false, true} {
		wait := func(t *testing.T, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
			n, _ := startHeld(t)
			holder := "second"
			if isSuccessor {
				holder = beginReplacement(t, n)
			}
			id := &fsmpb.Request{Key: "k", Path: "job"}
			return n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "job", Holder: holder, TtlMs: 60_000, WaitMs: 120_000, Request: id}, options)
		}
		bubble.Test(t, func(t *testing.T) {
			queued := 0
			reply, err := wait(t, cluster.AcquireOptions{Queued: func() { queued++ }, Forwarded: true})
			if err != nil || queued != 1 || reply.Claim == 0 {
				t.Errorf("successor %t: got %v, %d calls of Queued and claim %d, want one call and a claim", isSuccessor, err, queued, reply.Claim)
			}
		})
		bubble.Test(t, func(t *testing.T) {
			_, err := wait(t, cluster.AcquireOptions{Disconnected: func() bool { return true }})
			if !errors.Is(err, cluster.ErrOutcomeUnknown) {
				t.Errorf("successor %t, disconnected: got %v, want an unknown outcome", isSuccessor, err)
			}
		})
	}
}

func TestRenewPassesOnItsOptions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, token := startHeld(t)
		queued := 0
		_, err := n.Renew(t.Context(), []*fsmpb.Renewal{{Name: "job", Token: token}}, cluster.RenewOptions{Queued: func() { queued++ }})
		if err != nil || queued != 1 {
			t.Errorf("got %v and %d calls of Queued, want one call", err, queued)
		}
	})
}

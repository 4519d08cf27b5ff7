package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/history"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Quotas need only settings and a state.
func TestQuotasWithoutANode(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxLeases = 1
	m := machine.New(func(uint64, *machine.Grant) bool { return false }, func(err error) { t.Error(err) }, feed.New(1, 1), history.New("", 0, nil, nil))
	q := newQuotas(&cfg.Limits, m)
	acquire := func(name string) *fsmpb.Command {
		return &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: name, Holder: "h", TtlMs: 60_000}}}
	}
	data, err := fsm.Encode(acquire("first"))
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: data})
	if err := q.checkQuota(acquire("first")); err != nil {
		t.Errorf("a name on record: %v", err)
	}
	if _, refused := q.checkQuota(acquire("second")).(*QuotaError); !refused {
		t.Error("a name beyond the limit was not refused")
	}
}

// Only an entry of the leader's own term moves its reading of the clock.
func TestLeadershipWithoutANode(t *testing.T) {
	l := newLeadership(lifecycle.NewPhase(), time.Second)
	if l.committed(1) {
		t.Error("a follower takes an entry for its own")
	}
	first := clock.Start(1000, 2, time.Now)
	if l.clockReading.Store(first); l.committed(1) || l.clockReading.Load() != first {
		t.Error("an entry of an earlier term counts")
	}
	if !l.committed(2) || l.clockReading.Load() == first {
		t.Error("an entry of its own term does not count")
	}
}

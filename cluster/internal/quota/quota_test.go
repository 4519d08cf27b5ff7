package quota

import (
	"testing"

	"github.com/hashicorp/raft"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/history"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Quotas need only settings and a state.
func TestQuotasWithoutANode(t *testing.T) {
	limits := Limits{MaxLeases: 1, MemoryUse: func() (uint64, uint64) { return 0, 0 }}
	m := machine.New(func(uint64, *machine.Grant) bool { return false }, func(err error) { t.Error(err) }, feed.New(1, 1), history.New("", 0, nil, nil))
	q := New(&limits, m)
	acquire := func(name string) *fsmpb.Command {
		return &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: name, Holder: "h", TtlMs: 60_000}}}
	}
	data, err := fsm.Encode(acquire("first"))
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: data})
	if err := q.Check(acquire("first")); err != nil {
		t.Errorf("a name on record: %v", err)
	}
	if _, refused := q.Check(acquire("second")).(*QuotaError); !refused {
		t.Error("a name beyond the limit was not refused")
	}
}

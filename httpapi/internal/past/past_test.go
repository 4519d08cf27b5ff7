package past

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// A restoredNode has a state after a restore, and one answer to all queries.
type restoredNode struct{ answer cluster.HistoryAnswer }

func (restoredNode) Read(_ context.Context, _ bool, see func(*fsm.State)) (cluster.ReadInfo, error) {
	s := fsm.New()
	err := s.Jump(fsm.Jump{Above: 1000})
	see(s)
	return cluster.ReadInfo{}, err
}

func (n restoredNode) History(context.Context, cluster.HistoryQuery) (cluster.HistoryAnswer, error) {
	return n.answer, nil
}

func (n restoredNode) read(t *testing.T, q Query) *wire.History {
	t.Helper()
	q.Name, q.Limit = "db", 100
	r, err := Read(t.Context(), n, &service.Caller{Authorizer: service.NewAuthorizer(nil, hclog.NewNullLogger())}, q)
	if err != nil {
		t.Fatal(err)
	}
	return r.Value
}

func TestAHolderThatEndedInAnEarlierGapIsNotBlamedOnARestore(t *testing.T) {
	var n restoredNode
	n.answer.Tenures.Records = []cluster.HistoryRecord{{Token: 5, Holder: "A", GrantedMS: 1}}
	if h := n.read(t, Query{Since: time.Now()}); len(h.Holders) != 0 {
		t.Errorf("the holders are %+v", h.Holders)
	}
}

func TestOtherNodesAreAskedForAForgottenWriter(t *testing.T) {
	var n restoredNode
	n.answer.Refusals.Records = []cluster.HistoryRecord{{Token: 5, Index: 9, Key: "db", Reason: fsmpb.Reason_REASON_NOT_ON_RECORD}}
	h := n.read(t, Query{AskPeers: func(_ context.Context, _ string, take func([]byte, uint64)) {
		body, _ := json.Marshal(wire.History{Refusals: []wire.Event{{Token: 5, Index: 9, Key: "db", Holder: "A"}}, Gaps: []wire.Gap{}})
		take(body, 9)
	}})
	if len(h.Refusals) != 1 || h.Refusals[0].Holder != "A" || len(h.Gaps) != 0 {
		t.Errorf("the history is %+v", h)
	}
}

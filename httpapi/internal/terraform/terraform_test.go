package terraform

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
	"fencepost/scripts/memcluster"
)

// fullNode has no room for the first part of a state, or doesn't say whether it has written it.
type fullNode struct {
	*memcluster.Node
	err error
}

func (n fullNode) Write(ctx context.Context, received time.Time, w *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
	if w.Ops[0].Kind == fsmpb.WriteOp_KIND_PUT {
		return cluster.Reply[*fsmpb.Outcome]{}, n.err
	}
	return n.Node.Write(ctx, received, w)
}

func TestPartsAreOnlyDroppedIfTheStateIsSurelyNotSaved(t *testing.T) {
	for err, wantParts := range map[error]int{&cluster.QuotaError{}: 0, cluster.ErrOutcomeUnknown: 2} {
		c, limits, log := memcluster.New(), service.DefaultLimits(), hclog.NewNullLogger()
		defer c.Close()
		b := New(service.New(fullNode{c.Node("n1"), err}, &limits, log), &limits, log)
		caller, q := &service.Caller{Guard: service.NewGuard(nil, log)}, Request{service.Attempt{AtLeader: true}, "tf/a"}
		if _, err := b.Lock(t.Context(), caller, q, &wire.TerraformLock{ID: "id", Who: "w"}, 3_600_000); err != nil {
			t.Fatal(err)
		}
		if _, got := b.Put(t.Context(), caller, q, "id", make([]byte, 2*PartBytes+1)); !errors.Is(got, err) {
			t.Errorf("got %v, want %v", got, err)
		}
		c.See(func(s *fsm.State) {
			if parts, _ := s.Keys("tf/a/", "", 100); len(parts) != wantParts {
				t.Errorf("%T: %d parts are left, want %d", err, len(parts), wantParts)
			}
		})
	}
}

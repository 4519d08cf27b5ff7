//go:build linux

package faults

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

func timelineOf(size int) *testbed.Timeline {
	t := &testbed.Timeline{Now: check.NewRecorder().Now}
	for range size {
		t.Nodes = append(t.Nodes, new(testbed.Node))
	}
	return t
}

func TestAPartialPartitionLeavesAMajority(t *testing.T) {
	n := timelineOf(5).Nodes
	for _, s := range partialShapes(n[0], n[1:]) {
		line := &testbed.Timeline{Nodes: n, Now: func() int64 { return 0 }}
		if line.ImpairLinks(s.links...); !line.MajorityAt(1) {
			t.Errorf("%s leaves none", s.what)
		}
	}
}

func TestAFaultIsHeldUntilACommitOrBeyondTheBound(t *testing.T) {
	for _, tt := range []struct {
		what         string
		down         int
		commit, want time.Duration
	}{
		{"a commit comes", 1, 2 * time.Second, 2 * time.Second},
		{"none comes", 1, time.Hour, 31 * time.Second},
		{"none can come", 2, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &judge.Liveness{Faults: timelineOf(3), Acked: new(load.Acked), Bound: 30 * time.Second}
			for _, n := range l.Faults.Nodes[:tt.down] {
				l.Faults.ImpairNodes(n)
			}
			defer time.AfterFunc(tt.commit, func() { l.Acked.Newest.Store(l.Faults.Now()) }).Stop()
			h, err := strike(t.Context(), &testbed.Cluster{Recorder: check.NewRecorder(), Outlast: l.Outlast}, new(Nemesis), new(fakeAttack))
			if got := time.Duration(h.Healed - h.At).Round(time.Second); err != nil || got != tt.want {
				t.Errorf("%s: held for %s, %v; want %s", tt.what, got, err, tt.want)
			}
		})
	}
}

// fakeAttack lands, or not, as it is told.
type fakeAttack struct {
	land1, heal error
	healed      int
}

func (a *fakeAttack) land(_ context.Context, c *testbed.Cluster) (*landing, error) {
	if a.land1 != nil {
		return nil, a.land1
	}
	return &landing{at: c.Recorder.Now(), what: "fake", heal: func(ctx context.Context) (string, error) {
		a.healed++
		return "seen", errors.Join(a.heal, ctx.Err())
	}}, nil
}

// A fault is healed also if the run is interrupted, and one that did not land is
// told as that, and no error.
func TestStrikeHealsAndTellsWhatMissed(t *testing.T) {
	c := &testbed.Cluster{Recorder: check.NewRecorder()}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for _, tt := range []struct {
		what           string
		ctx            context.Context
		a              *fakeAttack
		failed, missed bool
		healed         int
	}{
		{"landed", t.Context(), &fakeAttack{}, false, false, 1},
		{"interrupted", over, &fakeAttack{}, true, false, 1},
		{"not landed", t.Context(), &fakeAttack{land1: testbed.ErrMissed}, false, true, 0},
		{"seen to have missed", t.Context(), &fakeAttack{heal: testbed.ErrMissed}, false, true, 1},
		{"not healed", t.Context(), &fakeAttack{heal: errors.New("no")}, true, false, 1},
		{"busy", t.Context(), &fakeAttack{land1: testbed.ErrBusy}, true, false, 0},
	} {
		h, err := strike(tt.ctx, c, &Nemesis{Name: "test-fault"}, tt.a)
		if (err != nil) != tt.failed || (h.Missed != "") != tt.missed || tt.a.healed != tt.healed {
			t.Errorf("%s: error %v, missed %q, healed %d times", tt.what, err, h.Missed, tt.a.healed)
		}
		if err == nil && (h.Nemesis != "test-fault" || h.Healed < h.At) {
			t.Errorf("%s: got %+v", tt.what, h)
		}
	}
}

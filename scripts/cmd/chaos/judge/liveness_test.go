//go:build linux

package judge

import (
	"slices"
	"testing"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

func TestAStallFailsOnlyWhileAMajorityExists(t *testing.T) {
	n := []*testbed.Node{{}, {}, {}, {}, {}}
	type fault struct {
		from, to int64
		nodes    []*testbed.Node
	}
	down := func(from, to int64, nodes ...*testbed.Node) fault { return fault{from * ms, to * ms, nodes} }
	repeated := put(3900, 4000, 200)
	repeated.Index = 1000
	h := &check.History{Exchanges: []*check.Exchange{put(900, 1000, 200), repeated, put(4000, 4100, 503), put(6900, 7000, 200)}}
	for _, tt := range []struct {
		what    string
		faults  []fault
		end     int64
		longest time.Duration
		failed  bool
	}{
		{"no fault", nil, 8000, 6 * time.Second, true},
		{"a minority is down", []fault{down(1000, 6900, n[:2]...)}, 8000, 6 * time.Second, true},
		{"the stall outlasts the fault", []fault{down(1000, 4000, n[0])}, 8000, 6 * time.Second, true},
		{"a majority is down", []fault{down(1000, 5000, n[:3]...)}, 8000, 2 * time.Second, false},
		{"a second fault begins", []fault{down(1000, 8000, n[0]), down(4000, 8000, n[1])}, 8000, 3 * time.Second, false},
		{"the stall never ends", []fault{down(1000, 5000, n[:3]...)}, 12000, 5 * time.Second, true},
		{"nothing to judge", []fault{down(0, 8000, n...)}, 8000, 0, true},
	} {
		var now int64
		l := &Liveness{Faults: &testbed.Timeline{Nodes: n, Now: func() int64 { return now }}, Bound: 4 * time.Second}
		for _, f := range tt.faults {
			now = f.from
			heal := l.Faults.ImpairNodes(f.nodes...)
			now = f.to
			heal()
		}
		if v, longest := l.Judge(h, nil, testbed.Span{To: tt.end * ms}); longest != tt.longest || (len(v.Findings) > 0) != tt.failed {
			t.Errorf("%s: got %s and %q, want %s and failed %t", tt.what, longest, v.Findings, tt.longest, tt.failed)
		}
	}
}

func TestTwoOfFiveLogsCommitNothing(t *testing.T) {
	all := []check.Entry{{Index: 1}, {Index: 2}, {Index: 3}}
	got := Committed(map[string][]check.Entry{"n1": all, "n2": all, "n3": all[:2], "n4": all[:1], "n5": nil})
	if !slices.Equal(got, all[:2]) {
		t.Errorf("got %v, want the first two entries", got)
	}
}

func TestAHistoryCutAtARestoreLeavesOpenRequestsUnanswered(t *testing.T) {
	h := &check.History{Exchanges: []*check.Exchange{put(1, 2, 200), put(3, 6, 200), put(7, 8, 200)}}
	got := until(h, 5*ms).Exchanges
	if len(got) != 2 || got[0].Status != 200 || got[1].Status != 0 || got[1].End != 0 {
		t.Errorf("got %+v, want one answered and one open exchange", got)
	}
	if h.Exchanges[1].Status != 200 {
		t.Error("the original history changed")
	}
}

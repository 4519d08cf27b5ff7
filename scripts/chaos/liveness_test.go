package main

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/check"
)

func timelineOf(size int) *timeline {
	t := &timeline{now: check.NewRecorder().Now}
	for range size {
		t.nodes = append(t.nodes, &node{faults: t})
	}
	return t
}

func TestWhichFaultsLeaveAMajority(t *testing.T) {
	n := timelineOf(5).nodes
	type row struct {
		what  string
		size  int
		down  []*node
		links []link
		want  bool
	}
	rows := []row{
		{"one of three down", 3, n[:1], nil, true},
		{"two of three down", 3, n[:2], nil, false},
		{"one down, and a one-way cut between the others", 3, n[:1], []link{{n[1], n[2]}}, false},
		{"two of five down", 5, n[:2], nil, true},
		{"three of five down", 5, n[:3], nil, false},
		{"a split", 5, nil, apart(n[:2], n[2:]), true},
		{"a split, and one of the three down", 5, n[4:], apart(n[:2], n[2:]), false},
		{"a star", 5, nil, mesh(n[1:]), false},
	}
	for _, s := range partialShapes(n[0], n[1:]) {
		rows = append(rows, row{s.what, 5, nil, s.links, true})
	}
	for _, tt := range rows {
		faults := &timeline{nodes: n[:tt.size], all: []impairment{{0, ongoing, tt.down, tt.links}}}
		if got := faults.majorityAt(1); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.what, got, tt.want)
		}
	}
}

func TestAStallFailsOnlyWhileAMajorityExists(t *testing.T) {
	n := timelineOf(5).nodes
	down := func(from, to int64, nodes ...*node) impairment { return impairment{from * ms, to * ms, nodes, nil} }
	repeated := put(3900, 4000, 200)
	repeated.Index = 1000
	h := &check.History{Exchanges: []*check.Exchange{put(900, 1000, 200), repeated, put(4000, 4100, 503), put(6900, 7000, 200)}}
	for _, tt := range []struct {
		what    string
		faults  []impairment
		end     int64
		longest time.Duration
		failed  bool
	}{
		{"no fault", nil, 8000, 6 * time.Second, true},
		{"a minority is down", []impairment{down(1000, 6900, n[:2]...)}, 8000, 6 * time.Second, true},
		{"the stall outlasts the fault", []impairment{down(1000, 4000, n[0])}, 8000, 6 * time.Second, true},
		{"a majority is down", []impairment{down(1000, 5000, n[:3]...)}, 8000, 2 * time.Second, false},
		{"a second fault begins", []impairment{down(1000, 8000, n[0]), down(4000, 8000, n[1])}, 8000, 3 * time.Second, false},
		{"the stall never ends", []impairment{down(1000, 5000, n[:3]...)}, 12000, 5 * time.Second, true},
		{"nothing to judge", []impairment{down(0, 8000, n...)}, 8000, 0, true},
	} {
		l := &liveness{faults: &timeline{nodes: n, all: tt.faults}, bound: 4 * time.Second}
		if v, longest := l.judge(h, nil, span{0, tt.end * ms}); longest != tt.longest || (len(v.Findings) > 0) != tt.failed {
			t.Errorf("%s: got %s and %q, want %s and failed %t", tt.what, longest, v.Findings, tt.longest, tt.failed)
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
			l := &liveness{timelineOf(3), new(acked), 30 * time.Second}
			for _, n := range l.faults.nodes[:tt.down] {
				n.claim()
			}
			defer time.AfterFunc(tt.commit, func() { l.acked.newest.Store(l.faults.now()) }).Stop()
			h, err := strike(t.Context(), &cluster{recorder: check.NewRecorder(), liveness: l}, new(nemesis), new(fakeAttack))
			if got := time.Duration(h.Healed - h.At).Round(time.Second); err != nil || got != tt.want {
				t.Errorf("%s: held for %s, %v; want %s", tt.what, got, err, tt.want)
			}
		})
	}
}

func TestTwoOfFiveLogsCommitNothing(t *testing.T) {
	all := []check.Entry{{Index: 1}, {Index: 2}, {Index: 3}}
	got := committed(map[string][]check.Entry{"n1": all, "n2": all, "n3": all[:2], "n4": all[:1], "n5": nil})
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

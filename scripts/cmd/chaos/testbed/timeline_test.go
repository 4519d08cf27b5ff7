//go:build linux

package testbed

import (
	"testing"
)

func TestWhichFaultsLeaveAMajority(t *testing.T) {
	n := []*Node{{}, {}, {}, {}, {}}
	type row struct {
		what  string
		size  int
		down  []*Node
		links []Link
		want  bool
	}
	rows := []row{
		{"one of three down", 3, n[:1], nil, true},
		{"two of three down", 3, n[:2], nil, false},
		{"one down, and a one-way cut between the others", 3, n[:1], []Link{{n[1], n[2]}}, false},
		{"two of five down", 5, n[:2], nil, true},
		{"three of five down", 5, n[:3], nil, false},
		{"a split", 5, nil, Apart(n[:2], n[2:]), true},
		{"a split, and one of the three down", 5, n[4:], Apart(n[:2], n[2:]), false},
		{"a star", 5, nil, Mesh(n[1:]), false},
	}
	for _, tt := range rows {
		faults := &Timeline{Nodes: n[:tt.size], all: []Impairment{{0, ongoing, tt.down, tt.links}}}
		if got := faults.MajorityAt(1); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.what, got, tt.want)
		}
	}
}

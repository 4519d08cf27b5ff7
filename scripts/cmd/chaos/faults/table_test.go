//go:build linux

package faults

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestChosen(t *testing.T) {
	all := Table()
	if got, err := Chosen(all, "", 5); err != nil || len(got) != len(all) {
		t.Errorf("all: got %d, %v", len(got), err)
	}
	got, err := Chosen(all, "n6, N1", 3)
	if err != nil || len(got) != 2 || got[0].ID != "N6" || got[1].ID != "N1" {
		t.Errorf("two: got %v, %v", got, err)
	}
	if _, err := Chosen(all, "N1,N99", 3); err == nil {
		t.Error("N99 was found")
	}
}

// Every row of the table can be run.
func TestTableIsWhole(t *testing.T) {
	seen := make(map[string]bool)
	for _, n := range Table() {
		if seen[n.ID] {
			t.Errorf("%s stands twice", n.ID)
		}
		seen[n.ID] = true
		if n.CI < 1 || n.Release < n.CI || n.Batch < 1 || n.What == "" || n.Unit == "" {
			t.Errorf("%s: volumes %d and %d in batches of %d", n.ID, n.CI, n.Release, n.Batch)
		}
		if n.Make(rand.New(rand.NewPCG(1, 2))) == nil {
			t.Errorf("%s makes nothing", n.ID)
		}
	}
}

func TestFaultsOfFiveNodesNeedFive(t *testing.T) {
	if got, err := Chosen(Table(), "", 3); err != nil || len(got) != len(Table())-3 {
		t.Errorf("got %d nemeses, %v; want all but N27 to N29", len(got), err)
	}
	if _, err := Chosen(Table(), "N1,N28", 3); err == nil || !strings.Contains(err.Error(), "NODES=5") {
		t.Errorf("N28 with three nodes: got %v", err)
	}
	if _, err := Chosen(Table(), "", 4); err == nil {
		t.Error("four nodes were accepted")
	}
}

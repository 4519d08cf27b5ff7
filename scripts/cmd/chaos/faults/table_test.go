//go:build linux

package faults

import (
	"math/rand/v2"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

func TestChosen(t *testing.T) {
	all := Table()
	if got, err := Chosen(all, "", 5); err != nil || len(got) != len(all) {
		t.Errorf("all: got %d, %v", len(got), err)
	}
	got, err := Chosen(all, "n6, Kill-Leader", 3)
	if err != nil || len(got) != 2 || got[0].Name != "isolate-leader" || got[1].Name != "kill-leader" {
		t.Errorf("two: got %v, %v", got, err)
	}
	if _, err := Chosen(all, "kill-leader,powercut", 3); err == nil || !strings.Contains(err.Error(), "power-cut") {
		t.Errorf("a misspelt name: got %v, want the valid names", err)
	}
}

func TestReleasedNumbersChooseTheSameFaults(t *testing.T) {
	for number, want := range map[string]string{
		"N1": "kill-leader", "N2": "kill-nodes", "N3": "pause-leader", "N4": "pause-leader-long", "N5": "pause-holder",
		"N6": "isolate-leader", "N7": "cut-links", "N8": "packet-loss", "N8S": "slow-links", "N9": "unreliable-requests",
		"N11": "slow-disk", "N11L": "slow-leader-disk", "N12": "hung-disk", "N13": "failing-disk", "N14": "full-disk",
		"N15": "power-cut", "N16": "damage-files", "N17": "rolling-restart", "N18": "transfer-storm", "N19": "replace-member",
		"N21": "kill-mid-snapshot", "N22": "starve-cpu", "N23": "block-stderr", "N25": "mixed", "N26": "flood",
		"N27": "two-down", "N28": "split-two", "N29": "partial-partition", "N30": "operator-commands", "N41": "clone-node",
	} {
		if got, err := Chosen(Table(), number, 5); err != nil || got[0].Name != want {
			t.Errorf("%s: got %v, %v; want %s", number, got, err, want)
		}
	}
}

func TestManualNamesEveryFault(t *testing.T) {
	page := checkout.Read(t, "docs/internals/evidence.md")
	for _, n := range Table() {
		if !strings.Contains(page, "\n| `"+n.Name+"` |") {
			t.Errorf("evidence.md has no row for %s", n.Name)
		}
	}
}

// Every row of the table can be run.
func TestTableIsWhole(t *testing.T) {
	seen := make(map[string]bool)
	for _, n := range Table() {
		if seen[n.Name] || seen[n.Number] {
			t.Errorf("%s stands twice", n.Name)
		}
		seen[n.Name] = true
		seen[n.Number] = true
		if n.CI < 1 || n.Release < n.CI || n.Batch < 1 || n.Number == "" || n.What == "" || n.Unit == "" {
			t.Errorf("%s: volumes %d and %d in batches of %d", n.Name, n.CI, n.Release, n.Batch)
		}
		if n.Make(rand.New(rand.NewPCG(1, 2))) == nil {
			t.Errorf("%s makes nothing", n.Name)
		}
	}
}

func TestFaultsOfFiveNodesNeedFive(t *testing.T) {
	if got, err := Chosen(Table(), "", 3); err != nil || len(got) != len(Table())-3 {
		t.Errorf("got %d nemeses, %v; want all but three", len(got), err)
	}
	if _, err := Chosen(Table(), "kill-leader,split-two", 3); err == nil || !strings.Contains(err.Error(), "NODES=5") {
		t.Errorf("split-two with three nodes: got %v", err)
	}
	if _, err := Chosen(Table(), "", 4); err == nil {
		t.Error("four nodes were accepted")
	}
}

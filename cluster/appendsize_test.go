package cluster

import (
	"os"
	"regexp"
	"strconv"
	"testing"

	"fencepost/cluster/internal/gate"
)

// On a slow disk, a renewal must wait for no more than one flush of acquisitions, and find a slot of the gate.
// The limit of admission control is internal to httpapi, so this reads it from the page that is generated from it.
func TestOneAppendCarriesAllAdmittedAcquisitions(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile(`(?m)^\| others \| (\d+) \|$`).FindSubmatch(page)
	if row == nil {
		t.Fatal("the table of admission control has no row for other requests")
	}
	admitted, err := strconv.Atoi(string(row[1]))
	if err != nil {
		t.Fatal(err)
	}
	if admitted > maxAppendEntries || admitted >= gate.Slots {
		t.Errorf("%d acquisitions are admitted, an append carries %d, and the gate has %d slots", admitted, maxAppendEntries, gate.Slots)
	}
}

package httpapi

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"fencepost/cluster/feed"
	"fencepost/fsm"
	"fencepost/httpapi/internal/apidocs"
)

// Each kind of event that the state machine has is in one of the sets that a watch can
// ask for, and users can read what it means. A kind in no set would go to every watcher.
func TestP13_EveryKindOfEventIsKnown(t *testing.T) {
	source, err := os.ReadFile("../fsm/apply.go")
	if err != nil {
		t.Fatal(err)
	}
	explained := map[string]bool{}
	constants, err := apidocs.ReadConstants("wire")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range constants {
		if !strings.HasPrefix(c.Name, "Event") {
			continue
		}
		explained[c.Value] = c.Comment != ""
	}
	kinds := regexp.MustCompile(`(?m)^\s+Event\w+\s+EventKind = "(\w+)"`).FindAllSubmatch(source, -1)
	if len(kinds) < 11 || strings.Count(string(source), `EventKind = "`) != len(kinds) {
		t.Fatalf("found only %d kinds of events", len(kinds))
	}
	for _, m := range kinds {
		kind := fsm.EventKind(m[1])
		if !explained[string(kind)] {
			t.Errorf("%s has no constant with a comment in wire/watch.go", kind)
		}
		if feed.KindOf(kind) == feed.All && kind != fsm.EventRestored {
			t.Errorf("%s is in no set: add it to feed.KindOf", kind)
		}
	}
}

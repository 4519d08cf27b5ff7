package clienttest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// NodeThatNeverRenews starts a node at which a client meets all its hooks, and returns its URL.
// Every renewal fails, and somebody else holds the lease "taken".
func NodeThatNeverRenews(t *testing.T, program string) string {
	t.Helper()
	cluster := nodes.Start(t, nodes.Config{Program: program, Count: 1, Flags: nodes.StableFlags()})
	cluster.API.Acquire("taken", time.Hour)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true})
	t.Cleanup(proxy.Down)
	proxy.Inject(faultproxy.PathEndsWith("/renew"), faultproxy.Refuse("no_leader"))
	front := &faultproxy.Front{Node: cluster.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}
	return front.URL()
}

// HookCounts is what a metrics library has counted: each event, and as "waits" the samples of the histogram.
type HookCounts map[string]int

// Check returns an error unless every hook was counted, and every lease has begun and ended.
func (c HookCounts) Check() error {
	for _, event := range []string{"waiting", "acquired", "renewal_failed", "lost", "released"} {
		if c[event] == 0 {
			return fmt.Errorf("the metrics lack the event %s: %v", event, c)
		}
	}
	if c["acquired"] != c["lost"]+c["released"] || c["acquired"] != c["waits"] {
		return fmt.Errorf("the metrics don't add up: %v", c)
	}
	return nil
}

// CountsAllHooks runs a program whose last line is its HookCounts as JSON. A stall can make it miss
// a hook, so it runs until it has met them all.
func (s *Shell) CountsAllHooks(args ...string) {
	s.T.Helper()
	poll.Succeeds(s.T, func() error {
		out, err := s.Try(args...)
		var counts HookCounts
		if err == nil {
			err = json.Unmarshal([]byte(out[strings.LastIndex(out, "\n")+1:]), &counts)
		}
		if err != nil {
			return fmt.Errorf("%q: %w\n%s", args, err, out)
		}
		return counts.Check()
	})
}

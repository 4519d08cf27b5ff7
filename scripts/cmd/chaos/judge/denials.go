//go:build linux

package judge

import (
	"bytes"
	"net/http"

	"fencepost/scripts/testkit/check"
)

// Denials checks that permissions have stopped no client from doing its work: most clients ignore errors,
// so a run would pass with less load.
func Denials(h *check.History) *check.Verdict {
	v := &check.Verdict{Name: "permissions stopped no client"}
	for _, x := range h.Exchanges {
		if denied(x.Status) {
			v.Find("%s %s of %s: %s", x.Method, x.Path, x.Client, bytes.TrimSpace(x.Answer))
		}
	}
	for _, s := range h.Streams {
		if denied(s.Status) {
			v.Find("the watch of %s got status %d", s.Watcher, s.Status)
		}
	}
	v.Count("%d requests", len(h.Exchanges))
	return v
}

func denied(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

//go:build linux

package judge

import (
	"net/http"
	"testing"

	"fencepost/scripts/testkit/check"
)

func TestADeniedClientFailsTheRun(t *testing.T) {
	for _, tt := range []struct {
		what     string
		exchange check.Exchange
		watch    check.Stream
		want     int
	}{
		{what: "a stale write", exchange: check.Exchange{Status: http.StatusConflict}},
		{what: "a write without an auth token", exchange: check.Exchange{Status: http.StatusUnauthorized}, want: 1},
		{what: "a forbidden write", exchange: check.Exchange{Status: http.StatusForbidden}, want: 1},
		{what: "a forbidden watch", watch: check.Stream{Status: http.StatusForbidden}, want: 1},
	} {
		v := Denials(&check.History{Exchanges: []*check.Exchange{&tt.exchange}, Streams: []*check.Stream{&tt.watch}})
		if len(v.Findings) != tt.want {
			t.Errorf("%s: got %q, want %d findings", tt.what, v.Findings, tt.want)
		}
	}
}

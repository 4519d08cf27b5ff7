//go:build unix

package main

import (
	"net/http"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

func TestAdviceOnAHeldLeaseFitsTheCommand(t *testing.T) {
	t.Parallel()
	held := problemAnswer(wire.Problem{Code: wire.CodeLeaseHeld, Holder: pointer("other"), HolderToken: 41})
	node := newFakeNode(t, map[string]http.HandlerFunc{
		"POST /v1/leases/team/job/acquire": held,
		"POST /v1/leases/-job/acquire":     held,
		"GET /v1/kv/team/job/once":         problemAnswer(wire.Problem{Code: wire.CodeNotFound}),
	})
	const hint = " To see its holders: fencepost leases team/job\n"
	for line, want := range map[string]string{
		"lock team/job -- true":                   "or wait longer." + hint,
		"lock team/job --wait 1s -- true":         "or wait longer." + hint,
		"lock team/job --once-per 1m -- true":     "or wait longer." + hint,
		"acquire team/job":                        "wait for it with --wait and a duration." + hint,
		"acquire team/job --idempotency-key mine": "Use a new --idempotency-key for that." + hint,
		"acquire -- -job":                         "fencepost leases -- -job\n",
	} {
		_, _, stderr := command(t, "", append([]string{"--endpoints", node.URL}, strings.Fields(line)...)...)
		if !strings.HasSuffix(stderr, want) {
			t.Errorf("%s: got %q, want it to end with %q", line, stderr, want)
		}
	}
}

func TestAMonthlyPeriodIsLedToOnceFor(t *testing.T) {
	t.Parallel()
	for _, period := range []string{"1M", "1mo", "1month", "monthly"} {
		code, _, stderr := command(t, "", "lock", "job", "--once-per", period, "--", "true")
		if code != exitUsage || !strings.Contains(stderr, `30 days can skip a month, so give a monthly job --once-for "$(date +%Y-%m)"`) {
			t.Errorf("%s: exit %d with %q", period, code, stderr)
		}
	}
}

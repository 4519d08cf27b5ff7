//go:build suite

package spec

import (
	"testing"

	"fencepost/scripts/testkit/tlc"
)

func TestClock(t *testing.T) {
	tlc.Check(t, "Clock", []tlc.Model{
		{
			Name:   "small",
			Bounds: `TTLs = {1, 2} Standstill = 1`,
			Mistakes: map[string]string{
				"counted_from_the_answer":       "P7_NoEarlyEnd",
				"waited_until_the_commit":       "P7_NoEarlyEnd",
				"repeat_tells_the_whole_ttl":    "P7_NoEarlyEnd",
				"renewal_shortens":              "P7_NoEarlyEnd",
				"old_stamp_counts":              "P7_NoEarlyEnd",
				"new_leader_counts_its_uptime":  "P7_NoEarlyEnd",
				"failover_restarts_the_ttl":     "P8_FailoverKeepsTheRemainingTime",
				"reading_restarts_at_the_stamp": "P8_NoLateEnd",
			},
		},
		{Name: "large", Bounds: `TTLs = {1, 3} Standstill = 2`, Large: true},
	}, nil)
}

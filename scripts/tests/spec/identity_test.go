//go:build suite

package spec

import (
	"testing"

	"fencepost/scripts/testkit/tlc"
)

func TestIdentity(t *testing.T) {
	const lost = "P9_NothingAcknowledgedIsLost"
	tlc.Check(t, "Identity", []tlc.Model{
		{
			Name:   "small",
			Bounds: `MaxTerm = 2 MaxEntries = 2`,
			Mistakes: map[string]string{
				"copy_votes":                           lost, // as in 0.2.0
				"copy_acknowledges_entries":            lost,
				"twins_count_as_two":                   lost,
				"restart_forgets_the_abstention":       lost,
				"copy_resumes_before_it_has_caught_up": lost,
				"emptied_node_keeps_its_identity":      lost,

				// Each of these drops one of P9's assumptions.
				"disk_lies_about_flushes":      lost,
				"majority_of_disks_is_lost":    lost,
				"directory_is_put_back":        lost,
				"last_append_is_damaged":       lost,
				"hidden_copy_forms_a_majority": lost,
				"cloned_with_its_memory":       lost,
				"copy_is_not_upgraded":         lost,
			},
		},
		{Name: "large", Bounds: `MaxTerm = 3 MaxEntries = 2`, Large: true},
	}, nil)
}

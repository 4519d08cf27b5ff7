//go:build suite

package waits

import (
	"testing"

	"fencepost/scripts/testkit/tlc"
)

// TestDelivery checks docs/internals/spec/Delivery.tla, and replays it through Waits and the state machine.
func TestDelivery(t *testing.T) {
	const takenBack, kept = "P7_DeliveredIsNeverTakenBack", "P12_UndeliveredIsNotKept"
	const anything = `May = {"leave", "give_up", "use_a_follower", "renew"}`
	models := []tlc.Model{
		{
			Name:   "repeats",
			Bounds: `Clients = {"a"} MaxAttempts = 2 MaxFailovers = 0 ` + anything,
			Mistakes: map[string]string{
				"delivered_lease_is_cancelled":   takenBack, // as in 0.2.0
				"cancel_ignores_later_attempts":  takenBack,
				"claim_ignores_the_cancel":       takenBack,
				"renewal_is_not_noted":           takenBack,
				"repeat_is_applied_again":        "P11_Once",
				"attached_waiter_is_cancelled":   "P12_ConnectedWaiterKeepsItsPlace",
				"unattended_grant_is_kept":       kept,
				"passed_on_counts_as_answered":   kept,
				"running_cancel_hides_the_grant": kept,
				"void_cancel_is_not_repeated":    kept,
			},
		},
		{
			Name:   "failover",
			Bounds: `Clients = {"a"} MaxAttempts = 2 MaxFailovers = 1 May = {"leave", "renew"}`,
			Mistakes: map[string]string{
				"refused_repeat_hides_the_cancel": takenBack,
				"cancel_commits_in_a_later_term":  takenBack,
				"refused_repeat_hides_the_grant":  kept,
			},
		},
		{
			Name:   "queue",
			Bounds: `Clients = {"a", "b"} MaxAttempts = 3 MaxFailovers = 0 May = {}`,
			Mistakes: map[string]string{
				"last_come_first_served":  "P12_FirstComeFirstServed",
				"repeat_goes_to_the_back": "P12_FirstComeFirstServed",
			},
		},
		{
			Name:     "two_failovers",
			Bounds:   `Clients = {"a"} MaxAttempts = 2 MaxFailovers = 2 May = {"leave"}`,
			Mistakes: map[string]string{"wait_outlasts_its_term": takenBack},
			Large:    true,
		},
		{Name: "large", Bounds: `Clients = {"a"} MaxAttempts = 2 MaxFailovers = 1 ` + anything, Large: true},
	}
	tlc.Check(t, "Delivery", models, func(t *testing.T, _ tlc.Model, transitions string) {
		tlc.Replay(t, transitions, newDelivery)
	})
}

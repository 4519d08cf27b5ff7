//go:build suite

// Package spec checks the specification in docs/internals/spec. Delivery is checked beside the code that it is tied to, in cluster/internal/waits.
package spec

import (
	"os"
	"testing"

	"fencepost/scripts/testkit/tlc"
)

// Each model of Fence leaves out something that another one has. All of it at once is too much for CI.
var fenceModels = []tlc.Model{
	{
		Name:   "exclusive",
		Bounds: `Leases = {"a", "b"} Keys = {"k"} MaxToken = 3 Slots = {1} Ends = TRUE Requests = {"plain"}`,
		Mistakes: map[string]string{
			"watermark_not_checked":        "P4_Fence",
			"delete_drops_the_watermark":   "P5_WatermarksNeverFall",
			"record_removed_too_early":     "P4_Fence",
			"superseded_token_writes":      "P6_OnlyValidTokensWrite",
			"expired_token_not_released":   "P6_OnlyValidTokensWrite",
			"held_means_nothing":           "P6_OnlyValidTokensWrite",
			"floor_ignores_expired_tokens": "P6_ValidTokensWrite",
			"owner_not_checked":            "P16_Scope",
			"prefix_loses_the_owner":       "P16_Scope", // as in 0.2.0
		},
	},
	{
		Name:   "shared",
		Bounds: `Leases = {"a", "b"} Keys = {"k"} MaxToken = 2 Slots = {1, 2} Ends = TRUE Requests = {"plain", "moves"}`,
		Mistakes: map[string]string{
			"take_not_counted":              "P3_OneHolder",
			"receiver_not_checked":          "P5_WatermarksNeverFall",
			"shared_holders_use_own_tokens": "P16_OwnerCanWrite",
		},
	},
	{Name: "conditions", Bounds: `Leases = {"a", "b"} Keys = {"k"} MaxToken = 2 Slots = {1} Ends = TRUE Requests = {"conditions"}`},
	{
		Name:     "three_sharing",
		Bounds:   `Leases = {"a", "b"} Keys = {"k"} MaxToken = 3 Slots = {2} Ends = TRUE Requests = {"plain"}`,
		Mistakes: map[string]string{"shared_delete_loses_the_owner": "P16_Scope"}, // as in 0.2.0
		Large:    true,
	},
	{
		Name:     "transactions",
		Bounds:   `Leases = {"a", "b"} Keys = {"k", "l"} MaxToken = 2 Slots = {1} Ends = FALSE Requests = {"transactions"}`,
		Mistakes: map[string]string{"transaction_half_done": "P4_AllOrNothing"},
	},
	{
		Name:   "restores",
		Bounds: `Leases = {"a"} Keys = {"k"} MaxToken = 2 Slots = {1} Ends = TRUE Requests = {"plain", "restores"}`,
		Mistakes: map[string]string{
			"restore_continues_from_the_backup": "P1_Order",
			"restore_keeps_the_tokens":          "P6_OnlyValidTokensWrite",
		},
	},
	{
		Name:     "restores_of_two_leases",
		Bounds:   `Leases = {"a", "b"} Keys = {"k"} MaxToken = 2 Slots = {1} Ends = TRUE Requests = {"plain", "restores"}`,
		Mistakes: map[string]string{"backup_loses_the_owner": "P16_Scope"},
		Large:    true,
	},
	{Name: "transactions_with_ends", Bounds: `Leases = {"a", "b"} Keys = {"k", "l"} MaxToken = 2 Slots = {1} Ends = TRUE Requests = {"transactions"}`, Large: true},
	{Name: "three_tokens", Bounds: `Leases = {"a", "b"} Keys = {"k"} MaxToken = 3 Slots = {1} Ends = TRUE Requests = {"plain", "moves", "conditions"}`, Large: true},
}

func TestFence(t *testing.T) {
	if transitions := os.Getenv(transitionsVariable); transitions != "" {
		tlc.Replay(t, transitions, newFence)
		return
	}
	changed := &changedRules{dir: t.TempDir()}
	tlc.Check(t, "Fence", fenceModels, func(t *testing.T, model tlc.Model, transitions string) {
		tlc.Replay(t, transitions, newFence)
		changed.check(t, model.Name, transitions)
	})
}

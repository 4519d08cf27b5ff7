package call

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// All clients are checked against this table.
func TestP10_VerdictsFollowTheTableOfOutcomes(t *testing.T) {
	text, err := os.ReadFile("../../../httpapi/wire/testdata/outcomes.json")
	if err != nil {
		t.Fatal(err)
	}
	var table map[string]map[wire.Code]int
	if err := json.Unmarshal(text, &table); err != nil || len(table) != 3 {
		t.Fatalf("got %d outcomes, %v", len(table), err)
	}
	for outcome, codes := range table {
		for code, status := range codes {
			want := retry.Rejected
			switch {
			case code == wire.CodeKeyExpired: // only this attempt is rejected; the error itself says "unknown"
			case outcome == "unavailable":
				want = retry.Unavailable
			case outcome == "unknown":
				want = retry.Unknown
			case slices.Contains([]int{404, 409, 412, 422}, status):
				want = retry.Refused
			}
			refusal := Refusal{Problem: wire.Problem{Status: status, Code: code}}
			if got := refusal.verdict(); got != want {
				t.Errorf("%s: got %d, want %d", code, got, want)
			}
		}
	}
}

func TestP10_AProxySettlesNothing(t *testing.T) {
	for status, want := range map[int]retry.Verdict{
		204: retry.Unknown, 307: retry.Rejected, 404: retry.Rejected, 409: retry.Rejected, 502: retry.Unknown, 503: retry.Unknown,
	} {
		refusal := Refusal{Problem: wire.Problem{Status: status}}
		if got := refusal.verdict(); got != want {
			t.Errorf("%d: got %d, want %d", status, got, want)
		}
	}
}

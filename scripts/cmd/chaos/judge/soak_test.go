//go:build linux

package judge

import (
	"strings"
	"testing"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

func findingsOf(verdicts []*check.Verdict) (all []string) {
	for _, v := range verdicts {
		for _, finding := range v.Findings {
			all = append(all, v.Name+": "+finding)
		}
	}
	return all
}

func TestWhatDoesNotLevelOff(t *testing.T) {
	for _, tt := range []struct {
		want    string
		minutes int
		leak    func(u *testbed.Usage, minute float64)
	}{
		{"", 60, func(*testbed.Usage, float64) {}},
		{"too short", 15, func(*testbed.Usage, float64) {}},
		{"memory", 60, func(u *testbed.Usage, minute float64) { u.MemoryMiB += 2 * minute }},
		{"descriptors", 60, func(u *testbed.Usage, minute float64) { u.Descriptors += minute }},
		{"goroutines", 60, func(u *testbed.Usage, minute float64) { u.Goroutines += 2 * minute }},
		{"data directory", 60, func(u *testbed.Usage, minute float64) { u.DataMiB += 5 * minute }},
	} {
		all := make([]testbed.Usage, tt.minutes)
		for i := range all {
			noise := float64(i % 3)
			all[i] = testbed.Usage{
				At: time.Duration(i) * time.Minute, MemoryMiB: 5*min(float64(i), 12) + 5*noise,
				Descriptors: 40 + 5*noise, Goroutines: 100 + 10*noise, DataMiB: 80 + 30*noise,
			}
			tt.leak(&all[i], float64(i))
		}
		got := findingsOf(LevelsOff(all))
		if len(got) != min(1, len(tt.want)) || !strings.Contains(strings.Join(got, ""), tt.want) {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}

func TestALongRunMustSeeAForgottenRequest(t *testing.T) {
	grant := func(answer string) *check.Exchange {
		return &check.Exchange{Path: "/v1/leases/a/acquire", Key: "key", Status: 200, Answer: []byte(answer)}
	}
	for second, want := range map[string]int{`{"token":5}`: 1, `{"token":9}`: 0} {
		history := &check.History{Exchanges: []*check.Exchange{grant(`{"token":5}`), grant(second)}}
		got := findingsOf(Forgetting(&Evidence{History: history, Loaded: testbed.Span{To: int64(time.Hour)}}))
		if len(got) != want {
			t.Errorf("with %s: got %q, want %d findings", second, got, want)
		}
	}
}

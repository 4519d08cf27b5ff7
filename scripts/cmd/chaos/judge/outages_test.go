//go:build linux

package judge

import (
	"testing"
	"time"

	"fencepost/scripts/testkit/check"
)

const ms = int64(time.Millisecond)

func put(start, end int64, status int) *check.Exchange {
	return &check.Exchange{Method: "PUT", Path: "/v1/kv/a/k", Key: "r", Start: start * ms, End: end * ms, Status: status, Index: uint64(end)}
}

// What had been sent before the fault says nothing of service after it, nor do
// reads and refusals.
func TestOutagesCountWhatBeganAfterTheFault(t *testing.T) {
	h := &check.History{Exchanges: []*check.Exchange{
		put(90, 105, 200), // sent before
		{Method: "GET", Path: "/v1/kv/a/k", Start: 101 * ms, End: 102 * ms, Status: 200},
		put(110, 0, 0),
		put(111, 112, 412),
		put(120, 700, 200),
		put(300, 400, 200), // began later, and was answered first
	}}
	got := outages(h, []Hit{{At: 100 * ms}, {At: 250 * ms}, {At: 500 * ms}})
	if len(got) != 2 || got[0] != 150*time.Millisecond || got[1] != 300*time.Millisecond {
		t.Errorf("got %v, want 150ms of the second hit, 300ms of the first, and none of the third", got)
	}
}

// A leader that is cut off may serve for a moment: the gap comes after that.
func TestGapsAreBetweenAcknowledgements(t *testing.T) {
	h := &check.History{Exchanges: []*check.Exchange{
		put(90, 95, 200), put(100, 110, 200), put(115, 0, 0), put(120, 710, 200), put(715, 720, 200), put(725, 730, 200), put(3000, 3001, 200),
	}}
	if got := Gaps(h, []Hit{{At: 100 * ms, Healed: 715 * ms}}); len(got) != 1 || got[0] != 600*time.Millisecond {
		t.Errorf("got %v, want 600ms", got)
	}
	// Service that comes back only after the heal counts to where it does.
	if got := Gaps(h, []Hit{{At: 735 * ms, Healed: 800 * ms}}); len(got) != 1 || got[0] != 2266*time.Millisecond {
		t.Errorf("got %v, want 2.266s", got)
	}
}

func TestServedDemandsServiceAfterEachHit(t *testing.T) {
	h := &check.History{Exchanges: []*check.Exchange{put(200, 400, 200)}}
	for _, tt := range []struct {
		what   string
		hits   []Hit
		bound  time.Duration
		failed bool
	}{
		{"served in time", []Hit{{At: 100 * ms}}, time.Second, false},
		{"no bound", []Hit{{At: 100 * ms}}, 0, false},
		{"too late", []Hit{{At: 100 * ms}}, 300 * time.Millisecond, true},
		{"never", []Hit{{At: 100 * ms}, {At: 300 * ms}}, 0, true},
	} {
		if got := len(served(h, tt.hits, tt.bound).Findings) > 0; got != tt.failed {
			t.Errorf("%s: failed %t, want %t", tt.what, got, tt.failed)
		}
	}
}

func TestARunWithoutAFaultFails(t *testing.T) {
	for _, tt := range []struct {
		what   string
		hits   []Hit
		failed bool
	}{
		{"no hit", nil, true},
		{"one that nothing shows", []Hit{{What: "kill n1"}, {What: "cut n2", Missed: "no packet was dropped"}}, true},
		{"a hit", []Hit{{What: "kill n1"}}, false},
	} {
		if got := len(landed(tt.hits).Findings) > 0; got != tt.failed {
			t.Errorf("%s: failed %t, want %t", tt.what, got, tt.failed)
		}
	}
}

func TestSpread(t *testing.T) {
	var all []time.Duration
	for i := range 200 {
		all = append(all, time.Duration(i+1)*time.Millisecond)
	}
	if got, want := SpreadOf(all), (Spread{101 * time.Millisecond, 198 * time.Millisecond, 200 * time.Millisecond}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := SpreadOf(all[:1]); got.P99 != time.Millisecond || got.Median != time.Millisecond {
		t.Errorf("of one: got %v", got)
	}
	if got := SpreadOf(nil); got != (Spread{}) {
		t.Errorf("of none: got %v", got)
	}
}

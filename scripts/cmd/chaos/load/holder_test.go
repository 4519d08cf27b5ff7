//go:build linux

package load

import (
	"testing"

	"fencepost/scripts/testkit/check"
)

// What is not known of another process's clock makes its exchanges longer, and an
// exchange without an answer gets none.
func TestShiftedHistoryClaimsNoMore(t *testing.T) {
	h := &check.History{Exchanges: []*check.Exchange{{ID: 1, Start: 100, End: 200}, {ID: 2, Start: 300}}}
	got := Shifted(h, 1000, 5).Exchanges
	if got[0].Start != 1095 || got[0].End != 1205 || got[1].Start != 1295 || got[1].End != 0 {
		t.Errorf("got %+v, %+v", got[0], got[1])
	}
	if h.Exchanges[0].Start != 100 {
		t.Error("the original was changed")
	}
}

func TestClockOffset(t *testing.T) {
	r := check.NewRecorder()
	offset, doubt := ClockOffset(r)
	before := Monotonic()
	now := r.Now() + offset
	after := Monotonic()
	if now < before-doubt || now > after+doubt {
		t.Errorf("%d is not between %d and %d, give or take %d", now, before, after, doubt)
	}
}

//go:build linux

package judge

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"fencepost/scripts/testkit/check"
)

// outages are, for each hit, the time from its beginning to the first
// acknowledgement of a mutation that began after it. Hits after which nothing was
// acknowledged are missing.
func outages(h *check.History, hits []Hit) (all []time.Duration) {
	for _, one := range hits {
		first := int64(0)
		for _, x := range h.Exchanges {
			if x.Method != http.MethodGet && x.Status == http.StatusOK && x.Start > one.At && (first == 0 || x.End < first) {
				first = x.End
			}
		}
		if first > 0 {
			all = append(all, time.Duration(first-one.At))
		}
	}
	slices.Sort(all)
	return all
}

// Gaps are, for each hit, the longest time without an acknowledged mutation, from
// its beginning to the first that was acknowledged after it had been healed. A
// leader that is cut off may serve for its lease, and only then is service gone.
func Gaps(h *check.History, hits []Hit) (all []time.Duration) {
	ends := commits(h)
	for _, one := range hits {
		last, longest := one.At, int64(0)
		for i, _ := slices.BinarySearch(ends, one.At); i < len(ends); i++ {
			longest, last = max(longest, ends[i]-last), ends[i]
			if ends[i] > one.Healed {
				break
			}
		}
		all = append(all, time.Duration(longest))
	}
	slices.Sort(all)
	return all
}

// A Spread is what is told of many durations.
type Spread struct{ Median, P99, Max time.Duration }

// SpreadOf takes sorted durations.
func SpreadOf(sorted []time.Duration) (s Spread) {
	if n := len(sorted); n > 0 {
		s = Spread{sorted[n/2], sorted[(n*99+99)/100-1], sorted[n-1]}
	}
	return s
}

func (s Spread) String() string {
	round := func(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
	return fmt.Sprintf("median %s, p99 %s, max %s", round(s.Median), round(s.P99), round(s.Max))
}

// served demands that after each hit something was acknowledged, within a bound if
// there is one: 0 is none.
func served(h *check.History, hits []Hit, bound time.Duration) *check.Verdict {
	v := &check.Verdict{Name: "time without service"}
	all := outages(h, hits)
	if missing := len(hits) - len(all); missing > 0 {
		v.Find("nothing that began after it was acknowledged after %d of %d hits", missing, len(hits))
	}
	for _, d := range all {
		if bound > 0 && d >= bound {
			v.Find("%s, the bound is %s", d.Round(time.Millisecond), bound)
		}
	}
	v.Note = fmt.Sprintf("%s of %d hits", SpreadOf(all), len(all))
	return v
}

// landed demands that there were faults, and that each can be shown.
func landed(hits []Hit) *check.Verdict {
	v := &check.Verdict{Name: "every fault landed"}
	for _, h := range hits {
		if h.Missed != "" {
			v.Find("%s: %s", h.What, h.Missed)
		}
	}
	if len(hits) == 0 {
		v.Find("there was no fault")
	}
	v.Note = fmt.Sprintf("%d hits", len(hits))
	return v
}

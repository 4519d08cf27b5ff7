package past

import (
	"cmp"
	"slices"

	"fencepost/httpapi/wire"
)

// join adds to a history what another node knows, which has applied the log up to index. What both miss stays a gap.
func join(h, other *wire.History, index uint64) {
	tenures := map[uint64]int{}
	for i, t := range h.Holders {
		tenures[t.Token] = i
	}
	for _, t := range other.Holders {
		i, known := tenures[t.Token]
		switch {
		case !known:
			h.Holders = append(h.Holders, t)
		case h.Holders[i].EndedIndex == 0:
			t.Granted = cmp.Or(h.Holders[i].Granted, t.Granted)
			h.Holders[i] = t
		default:
			h.Holders[i].Granted, h.Holders[i].Ended = cmp.Or(h.Holders[i].Granted, t.Granted), cmp.Or(h.Holders[i].Ended, t.Ended)
		}
	}
	h.Refusals = append(h.Refusals, other.Refusals...)
	slices.SortStableFunc(h.Refusals, func(a, b wire.Event) int { // of two copies, that with a writer first
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Key, b.Key), cmp.Compare(b.Holder, a.Holder))
	})
	h.Refusals = slices.CompactFunc(h.Refusals, func(a, b wire.Event) bool { return a.Index == b.Index && a.Key == b.Key })

	var both []wire.Gap
	theirs := append(other.Gaps, wire.Gap{Missing: wire.MissingBoth, Reason: wire.GapNotRecorded, AfterIndex: index, ThroughIndex: wire.MaxNumber})
	for _, own := range h.Gaps {
		for _, their := range theirs {
			if g := overlap(own, their); g.AfterIndex < g.ThroughIndex && (their.Missing == own.Missing || their.Missing == wire.MissingBoth) {
				both = append(both, g)
			}
		}
	}
	h.Gaps = both
}

func overlap(g, other wire.Gap) wire.Gap {
	if other.AfterIndex > g.AfterIndex {
		g.AfterIndex, g.From = other.AfterIndex, cmp.Or(other.From, g.From)
	}
	if other.ThroughIndex < g.ThroughIndex {
		g.ThroughIndex, g.Until = other.ThroughIndex, cmp.Or(other.Until, g.Until)
	}
	if g.Reason == wire.GapNotRecorded {
		g.Reason = other.Reason
	}
	return g
}

// finish sorts a history, cuts it to a limit, and tells a gap once if both holders and refusals have it.
// Present holders always stay.
func finish(h *wire.History, limit int) {
	last := func(t wire.Tenure) uint64 { return max(t.Token, t.EndedIndex) }
	slices.SortFunc(h.Holders, func(a, b wire.Tenure) int { return cmp.Compare(last(a), last(b)) })
	cut, extra := wire.Gap{Missing: wire.MissingHolders, Reason: wire.GapLimit}, len(h.Holders)-limit
	h.Holders = slices.DeleteFunc(h.Holders, func(t wire.Tenure) bool {
		extra--
		if extra < 0 || t.State == wire.TenureHeld {
			return false
		}
		cut.ThroughIndex, cut.Until = last(t), cmp.Or(t.Ended, t.Granted)
		return true
	})
	all := append(h.Gaps, cut)
	if extra := len(h.Refusals) - limit; extra > 0 {
		e := h.Refusals[extra-1]
		h.Refusals, all = h.Refusals[extra:], append(all, wire.Gap{Missing: wire.MissingRefusals, Reason: wire.GapLimit, ThroughIndex: e.Index, Until: e.Time})
	}
	slices.SortFunc(h.Holders, func(a, b wire.Tenure) int { return cmp.Compare(a.Token, b.Token) })

	slices.SortFunc(all, func(a, b wire.Gap) int {
		return cmp.Or(cmp.Compare(a.AfterIndex, b.AfterIndex), cmp.Compare(b.ThroughIndex, a.ThroughIndex), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Missing, b.Missing))
	})
	h.Gaps = []wire.Gap{}
	reached := map[string]uint64{} // by what is missing
	for _, g := range all {
		if g.ThroughIndex <= reached[g.Missing] {
			continue
		}
		reached[g.Missing] = g.ThroughIndex
		if n := len(h.Gaps) - 1; n >= 0 && h.Gaps[n].Reason == g.Reason && h.Gaps[n].AfterIndex == g.AfterIndex && h.Gaps[n].ThroughIndex == g.ThroughIndex {
			h.Gaps[n].Missing = wire.MissingBoth
		} else {
			h.Gaps = append(h.Gaps, g)
		}
	}
}

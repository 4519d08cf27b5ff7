package past

import (
	"cmp"
	"slices"

	"fencepost/httpapi/wire"
)

// This file merges the histories of several nodes, and puts the result into its final form.
//
// A gap covers the log indexes after AfterIndex, up to and including ThroughIndex. From and Until are the times of
// those two entries. Missing says what the gap lacks: tenures, refused writes or both. A history lists its tenures in
// Holders, and its refused writes in Refusals. A time of "" is unknown.

// join merges another node's history into h. That node has applied the log up to index. Afterwards, h has a gap only
// where both histories had one.
func join(h, other *wire.History, index uint64) {
	tenures := map[uint64]int{} // maps a token to its position in h.Holders
	for i, t := range h.Holders {
		tenures[t.Token] = i
	}
	for _, t := range other.Holders {
		i, known := tenures[t.Token]
		switch {
		case !known:
			h.Holders = append(h.Holders, t)
		case h.Holders[i].EndedIndex == 0: // h has no end for this tenure: take the other record, but keep h's time of the grant
			t.Granted = cmp.Or(h.Holders[i].Granted, t.Granted)
			h.Holders[i] = t
		default: // fill in the times that h lacks
			h.Holders[i].Granted, h.Holders[i].Ended = cmp.Or(h.Holders[i].Granted, t.Granted), cmp.Or(h.Holders[i].Ended, t.Ended)
		}
	}
	h.Refusals = append(h.Refusals, other.Refusals...)
	// Remove duplicates. Of two copies of a refused write, one that names the holder sorts first, and so is kept.
	slices.SortStableFunc(h.Refusals, func(a, b wire.Event) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Key, b.Key), cmp.Compare(b.Holder, a.Holder))
	})
	h.Refusals = slices.CompactFunc(h.Refusals, func(a, b wire.Event) bool { return a.Index == b.Index && a.Key == b.Key })

	// Intersect the gaps. The other node knows nothing after index, so that counts as one more gap of its history.
	var commonGaps []wire.Gap
	otherGaps := append(other.Gaps, wire.Gap{Missing: wire.MissingBoth, Reason: wire.GapNotRecorded, AfterIndex: index, ThroughIndex: wire.MaxNumber})
	for _, ownGap := range h.Gaps {
		for _, otherGap := range otherGaps {
			g := overlap(ownGap, otherGap)
			otherLacksThemToo := otherGap.Missing == ownGap.Missing || otherGap.Missing == wire.MissingBoth
			if g.AfterIndex < g.ThroughIndex && otherLacksThemToo {
				commonGaps = append(commonGaps, g)
			}
		}
	}
	h.Gaps = commonGaps
}

// overlap returns the part of g that is also in other. The result is empty unless AfterIndex < ThroughIndex. If g's
// reason is only that the range was not recorded, the result takes other's reason.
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

// finish puts a history into its final form. It keeps only the newest limit tenures and refused writes, and reports
// the rest as gaps; current holders are always kept. It sorts the tenures by token, and removes redundant gaps.
func finish(h *wire.History, limit int) {
	// Drop the oldest tenures until limit are left. A tenure's age is that of its last entry: its end, or else its
	// grant. cut is the gap that this leaves, and extra counts down the tenures that are still to be dropped.
	lastIndex := func(t wire.Tenure) uint64 { return max(t.Token, t.EndedIndex) }
	slices.SortFunc(h.Holders, func(a, b wire.Tenure) int { return cmp.Compare(lastIndex(a), lastIndex(b)) })
	cut, extra := wire.Gap{Missing: wire.MissingHolders, Reason: wire.GapLimit}, len(h.Holders)-limit
	h.Holders = slices.DeleteFunc(h.Holders, func(t wire.Tenure) bool {
		extra--
		if extra < 0 || t.State == wire.TenureHeld {
			return false
		}
		cut.ThroughIndex, cut.Until = lastIndex(t), cmp.Or(t.Ended, t.Granted)
		return true
	})
	gaps := append(h.Gaps, cut)
	// Do the same for the refused writes, which are already in order.
	if extra := len(h.Refusals) - limit; extra > 0 {
		e := h.Refusals[extra-1]
		h.Refusals, gaps = h.Refusals[extra:], append(gaps, wire.Gap{Missing: wire.MissingRefusals, Reason: wire.GapLimit, ThroughIndex: e.Index, Until: e.Time})
	}
	slices.SortFunc(h.Holders, func(a, b wire.Tenure) int { return cmp.Compare(a.Token, b.Token) })

	// Sort the gaps by their start, the longest first. Then skip those that are empty or within an earlier gap of
	// their kind. If the tenures and the refused writes have the same gap, report it once, as MissingBoth.
	slices.SortFunc(gaps, func(a, b wire.Gap) int {
		return cmp.Or(cmp.Compare(a.AfterIndex, b.AfterIndex), cmp.Compare(b.ThroughIndex, a.ThroughIndex), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Missing, b.Missing))
	})
	h.Gaps = []wire.Gap{}
	reached := map[string]uint64{} // for each kind of gap (Missing), the last index covered so far
	for _, g := range gaps {
		if g.ThroughIndex <= reached[g.Missing] {
			continue
		}
		reached[g.Missing] = g.ThroughIndex
		// If the previous gap has the same range and reason, it is of the other kind, so merge the two.
		if n := len(h.Gaps) - 1; n >= 0 && h.Gaps[n].Reason == g.Reason && h.Gaps[n].AfterIndex == g.AfterIndex && h.Gaps[n].ThroughIndex == g.ThroughIndex {
			h.Gaps[n].Missing = wire.MissingBoth
		} else {
			h.Gaps = append(h.Gaps, g)
		}
	}
}

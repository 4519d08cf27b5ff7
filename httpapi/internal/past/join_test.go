package past

import (
	"reflect"
	"testing"

	"fencepost/httpapi/wire"
)

func gap(missing, reason string, after, through uint64) wire.Gap {
	return wire.Gap{Missing: missing, Reason: reason, AfterIndex: after, ThroughIndex: through}
}

func TestAGapStaysWhereNoNodeKnows(t *testing.T) {
	for name, tt := range map[string]struct {
		theirs []wire.Gap
		index  uint64
		want   []wire.Gap
	}{
		"the other knows all": {nil, 100, []wire.Gap{}},
		"it is behind":        {nil, 15, []wire.Gap{gap(wire.MissingBoth, wire.GapNotRecorded, 15, 20)}},
		"it has another gap":  {[]wire.Gap{gap(wire.MissingBoth, wire.GapNotRecorded, 20, 30)}, 100, []wire.Gap{}},
		"the gaps overlap":    {[]wire.Gap{gap(wire.MissingBoth, wire.GapNotRecorded, 0, 12)}, 100, []wire.Gap{gap(wire.MissingBoth, wire.GapNotRecorded, 10, 12)}},
		"it dropped holders":  {[]wire.Gap{gap(wire.MissingHolders, wire.GapDropped, 0, 50)}, 100, []wire.Gap{gap(wire.MissingHolders, wire.GapDropped, 10, 20)}},
	} {
		h := &wire.History{Gaps: []wire.Gap{gap(wire.MissingHolders, wire.GapNotRecorded, 10, 20), gap(wire.MissingRefusals, wire.GapNotRecorded, 10, 20)}}
		join(h, &wire.History{Gaps: tt.theirs}, tt.index)
		if finish(h, 10); !reflect.DeepEqual(h.Gaps, tt.want) {
			t.Errorf("%s: %+v, want %+v", name, h.Gaps, tt.want)
		}
	}
}

func TestHalvesOfTenuresAreJoinedAndCutToTheLimit(t *testing.T) {
	h := &wire.History{
		Holders:  []wire.Tenure{{Token: 1, State: wire.TenureHeld}, {Token: 5, Granted: "g5"}, {Token: 15, State: wire.TenureReleased, Ended: "e15", EndedIndex: 25}},
		Refusals: []wire.Event{{Index: 30, Key: "k"}},
	}
	join(h, &wire.History{
		Holders: []wire.Tenure{
			{Token: 2, State: wire.TenureReleased, Ended: "e2", EndedIndex: 3}, {Token: 5, State: wire.TenureExpired, Ended: "e5", EndedIndex: 12}, {Token: 15, Granted: "g15", State: wire.TenureHeld},
		},
		Refusals: []wire.Event{{Index: 13, Key: "k"}, {Index: 30, Key: "k", Holder: "A"}},
	}, 30)
	finish(h, 2)
	want := &wire.History{
		Holders: []wire.Tenure{
			{Token: 1, State: wire.TenureHeld},
			{Token: 5, State: wire.TenureExpired, Granted: "g5", Ended: "e5", EndedIndex: 12},
			{Token: 15, State: wire.TenureReleased, Granted: "g15", Ended: "e15", EndedIndex: 25},
		},
		Refusals: []wire.Event{{Index: 13, Key: "k"}, {Index: 30, Key: "k", Holder: "A"}},
		Gaps:     []wire.Gap{{Missing: wire.MissingHolders, Reason: wire.GapLimit, ThroughIndex: 3, Until: "e2"}},
	}
	if !reflect.DeepEqual(h, want) {
		t.Errorf("got  %+v\nwant %+v", h, want)
	}
}

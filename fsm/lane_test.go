package fsm

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// keyInLane is a key of the lane with this letter.
func keyInLane(lane string, sequence uint64) string {
	return fmt.Sprint(strings.Repeat(lane, laneBytes), laneMark, sequence, ".x", ServerKeyMark, 0)
}

func TestP11_OnlyKeysOfTheReservedFormNameALane(t *testing.T) {
	var lane wire.Lane
	first, second := lane.NextKey(0), lane.NextKey(MaxToken)
	if laneKey("p", first) != laneKey("p", second) || laneKey("p", first) == laneKey("p", new(wire.Lane).NextKey(0)) {
		t.Errorf("%s and %s should be of one lane, and a new lane another", first, second)
	}
	const name = "0123456789abcdef"
	for key, want := range map[string]uint64{
		first:                                  1,
		second:                                 2,
		"1 " + first:                           0, // a later round of If-Match: *
		"":                                     0,
		name:                                   0,
		name + ".lane-7":                       0,
		name + ".lane-7.mine":                  0,
		name + ".lane-.x.fencepost-until-0":    0,
		name + ".lane-+7.x.fencepost-until-0":  0,
		wire.NewExpiringKey(45_000):            0,
		KeyInEntry(name+"0123456789", 7, 1000): 0,
		name + ".lane-18446744073709551616.x.fencepost-until-0": 0,
	} {
		if got := sequenceOf(key); got != want {
			t.Errorf("%q has sequence %d, want %d", key, got, want)
		}
	}
}

func keyedPut(token uint64, key string, untilMS uint64) *fsmpb.Command {
	c := writeOf(token, putOf("k", "v"))
	c.GetWrite().Request = &fsmpb.Request{Key: key, Path: "PUT /v1/kv/k", Digest: []byte("d"), UntilMs: untilMS}
	return c
}

// Copies of a lane's requests arrive in any order and at any time, while the cluster starts and stops opening
// lanes. This knows nothing of the model: it counts what is written.
func TestP11_NoRequestOfALaneIsAppliedTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type sent struct {
			key            string
			until, version uint64
			appliedMS      uint64
		}
		s, now := New(), uint64(0)
		apply := func(c *fsmpb.Command) (*fsmpb.Outcome, []Event) {
			c.NowMs, c.Term, c.OpenLanes = now, 1, rapid.Bool().Draw(t, "open lanes")
			o, events, err := s.Apply(s.Index()+1, 1, c)
			if err != nil {
				t.Fatal(err)
			}
			return o, events
		}
		lease, _ := apply(acquireOf("db", "h", maxTTLMS))
		var lane wire.Lane
		var all []*sent
		for range rapid.IntRange(1, 60).Draw(t, "requests") {
			now += pick[uint64](t, "step", 0, 0, 1000, 31_000, 200_000)
			apply(advanceOf())
			if oneIn(t, 10, "snapshot") {
				s = throughSnapshot(t, s)
			}
			if len(all) == 0 || rapid.Bool().Draw(t, "next") {
				until := pick(t, "until", 0, now+1000, now+90_000, now+KeepRequestMS)
				all = append(all, &sent{key: lane.NextKey(until), until: until})
			}
			r := pick(t, "which", all[max(0, len(all)-4):]...)
			if r.until == 0 && r.version != 0 && now >= r.appliedMS+KeepRequestMS {
				continue // beyond the promise
			}
			o, events := apply(keyedPut(lease.Token, r.key, r.until))
			switch usable := r == all[len(all)-1] && (r.until == 0 || now < r.until); {
			case o.Code == fsmpb.Code_CODE_KEY_EXPIRED && !usable && len(events) == 0:
			case o.Code != fsmpb.Code_CODE_OK:
				t.Fatalf("%s at %d: %v", r.key, now, o)
			case r.version == 0:
				r.version, r.appliedMS = o.Version, now
			case o.Version != r.version || len(events) > 0:
				t.Fatalf("%s was applied by entry %d, and again at %d ms: %v", r.key, r.version, now, o)
			}
		}
	})
}

func TestP11_LanesTakeMemoryForWhatIsInFlight(t *testing.T) {
	s := New()
	token := mustApply(t, s, 0, acquireOf("db", "h", maxTTLMS)).Token
	var lanes [8]wire.Lane
	const writes, stepMS = 2000, 500
	for i := range uint64(writes) {
		c := keyedPut(token, lanes[i%8].NextKey(0), 0)
		c.OpenLanes = true
		if o := mustApply(t, s, i*stepMS, c); o.Code != fsmpb.Code_CODE_OK || s.Counts().Requests > len(lanes) {
			t.Fatalf("write %d: %v, with %d records", i, o, s.Counts().Requests)
		}
	}
	if mustApply(t, s, writes*stepMS+KeepRequestMS, advanceOf()); s.Counts().Requests != 0 {
		t.Errorf("%d records of idle lanes are left", s.Counts().Requests)
	}
}

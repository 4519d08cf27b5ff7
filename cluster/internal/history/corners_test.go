package history

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// run applies a command to a real state.
func (n *node) run(state *fsm.State, c *fsmpb.Command) *fsmpb.Outcome {
	n.t.Helper()
	o, events, err := state.Apply(state.Index()+1, 1, c)
	if err != nil || o.Code == fsmpb.Code_CODE_INVALID_REQUEST {
		n.t.Fatal(o, err)
	}
	n.index = state.Index()
	n.Explain(state, c, events)
	n.Record(n.index, n.now, events)
	return o
}

func (n *node) acquire(state *fsm.State, lease, holder string, slots uint64) uint64 {
	return n.run(state, &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: lease, Holder: holder, TtlMs: 60_000, Slots: slots}}}).Token
}

func TestForcedReleasesAreToldFromOthers(t *testing.T) {
	n, state := newNode(t), fsm.New()
	var releases []*fsmpb.Release
	for _, holder := range []string{"forced alone", "forced in a shared entry", "leaves"} {
		releases = append(releases, &fsmpb.Release{Name: "pool", Token: n.acquire(state, "pool", holder, 3), Forced: strings.HasPrefix(holder, "forced")})
	}
	n.run(state, &fsmpb.Command{Op: &fsmpb.Command_Release{Release: releases[0]}})
	n.run(state, &fsmpb.Command{Op: &fsmpb.Command_Releases{Releases: &fsmpb.Releases{Releases: releases[1:]}}})
	n.write(true)
	n.restart(n.index)
	for _, r := range n.expect("pool", 3, 0, 0).Tenures.Records {
		if r.Forced != strings.HasPrefix(r.Holder, "forced") || r.Reason != fsmpb.Reason_REASON_RELEASED {
			t.Errorf("a tenure is %+v", r)
		}
	}
}

func TestAWriterFromBeforeARestoreIsNamed(t *testing.T) {
	n, state := newNode(t), fsm.New()
	token := n.acquire(state, "db", "A", 1)
	if err := state.Jump(fsm.Jump{Above: 1000}); err != nil {
		t.Fatal(err)
	}
	n.run(state, &fsmpb.Command{Op: &fsmpb.Command_Write{Write: &fsmpb.Write{
		Tokens: []*fsmpb.LeaseToken{{Token: token}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: "report"}},
	}}})
	if r := n.expect("report", 0, 1, 0).Refusals.Records[0]; r.Holder != "A" || r.Lease != "db" {
		t.Errorf("the refusal is %+v", r)
	}
}

func TestSinceLeavesOutWhatAnEarlierRestoreEnded(t *testing.T) {
	n := newNode(t)
	token := n.grant("db", "A")
	n.apply(fsm.Event{Kind: fsm.EventRestored})
	n.now = n.now.Add(time.Hour)
	for range 2 { // while it blocks its name, and afterwards
		if l := n.read(Query{Name: "db", SinceMS: n.now.UnixMilli()}).Tenures; len(l.Records) != 0 {
			t.Errorf("since then: %+v", l)
		}
		n.apply(fsm.Event{Kind: fsm.EventExpired, Name: "db", PreviousToken: token, Reason: fsmpb.Reason_REASON_RESTORED})
	}
}

func TestARefusalWhoseTokenIsFromAGapIsAGap(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.Skip(100)
	n.index = 100
	other := n.hold("other", "B")
	n.now = n.now.Add(time.Hour)
	n.refuse("by-other", "", other)
	for token := range uint64(5) {
		n.refuse("report", "", 50-2*token)
	}
	n.refuse("after-the-gap", "", other+1)
	ms := n.now.UnixMilli()
	if got, want := n.read(Query{Name: "db", SinceMS: ms}).Refusals.Gaps, []Gap{{NotRecorded, 103, 108, ms, ms}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the gaps are %v, want %v", got, want)
	}
	if got := n.read(Query{Name: "db", SinceMS: ms + 1}).Refusals.Gaps; len(got) != 0 {
		t.Errorf("later the gaps are %v", got)
	}
}

func TestOneWriterOfManyKeysDoesNotPushOutAQuietLease(t *testing.T) {
	for _, known := range []bool{true, false} {
		t.Run(fmt.Sprint("known=", known), func(t *testing.T) {
			n := newNode(t)
			quiet := n.hold("quiet", "batch")
			for range LeastKept {
				n.refuse("report", "quiet", quiet)
			}
			file := (&Record{kind: kindRefusal, Lease: "quiet"}).file()
			busy := "busy"
			for (&Record{kind: kindRefusal, Lease: busy}).file() != file {
				busy += "y"
			}
			token, long := n.hold(busy, "zombie"), strings.Repeat("x", 500)
			for i := range uint64(600) {
				if known {
					n.refuse(long, fmt.Sprint("order/", i), token)
					continue
				}
				r := Record{kind: kindRefusal, Token: 1000 + 2*refusalFiles*i, Reason: fsmpb.Reason_REASON_NOT_ON_RECORD}
				for r.file() != file {
					r.Token += 2
				}
				n.refuse(long, "", r.Token)
			}
			n.write(false)
			n.checkBudget()
			if got := n.read(Query{Name: "quiet"}).Refusals.Records; len(got) != LeastKept {
				t.Errorf("the quiet lease has %d refusals", len(got))
			}
			if l := n.read(Query{Name: long}).Refusals; len(l.Records) < LeastKept || len(l.Records) == 600 || len(l.Gaps) != 1 {
				t.Errorf("the busy writer has %d refusals, and the gaps %v", len(l.Records), l.Gaps)
			}
		})
	}
}

func TestTheGapOfALostFileEndsWhenItIsFound(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.write(true)
	if err := os.RemoveAll(n.dir); err != nil {
		t.Fatal(err)
	}
	n.expect("db", 0, 0, 1)
	n.write(false)
	found := time.Now().UnixMilli()
	for time.Now().UnixMilli() == found {
		time.Sleep(time.Millisecond)
	}
	n.expect("db", 0, 0, 1)
	if gaps := n.read(Query{Name: "db", SinceMS: found + 1}).Tenures.Gaps; len(gaps) != 0 {
		t.Errorf("since then the gaps are %v", gaps)
	}
}

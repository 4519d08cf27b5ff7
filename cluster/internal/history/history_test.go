package history

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A node applies entries to a store, which is flushed only when the test says so.
type node struct {
	*Store
	t      *testing.T
	dir    string
	index  uint64
	now    time.Time
	noRoom atomic.Bool
}

func newNode(t *testing.T) *node {
	t.Parallel()
	n := &node{t: t, dir: filepath.Join(t.TempDir(), "history"), now: time.Now()}
	n.restart(0)
	return n
}

// restart drops what is not on disk, and continues after a snapshot.
func (n *node) restart(snapshot uint64) {
	n.Store = New(n.dir, MinBytes, func() bool { return !n.noRoom.Load() }, hclog.NewNullLogger())
	n.Open(false)
	n.Skip(snapshot)
	n.index = snapshot
}

func (n *node) apply(e fsm.Event) uint64 {
	n.index++
	e.Index = n.index
	events := []fsm.Event{e}
	n.Explain(emptyState, &fsmpb.Command{}, events)
	n.Record(n.index, n.now, events)
	return n.index
}

var emptyState = fsm.New()

func (n *node) grant(lease, holder string) uint64 {
	return n.apply(fsm.Event{Kind: fsm.EventGranted, Name: lease, Holder: holder, Token: n.index + 1})
}

func (n *node) hold(lease, holder string) uint64 {
	token := n.grant(lease, holder)
	n.apply(fsm.Event{Kind: fsm.EventExpired, Name: lease, PreviousHolder: holder, PreviousToken: token, Reason: fsmpb.Reason_REASON_EXPIRED})
	return token
}

func (n *node) refuse(key, keyLease string, token uint64) {
	n.apply(fsm.Event{Kind: fsm.EventRefused, Name: key, Lease: keyLease, Token: token, Reason: fsmpb.Reason_REASON_NOT_ON_RECORD})
}

func (n *node) write(durably bool) {
	n.t.Helper()
	ended, end := context.WithCancel(context.Background())
	end() // so that it makes no pauses
	if err := n.flush(ended, durably); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) read(q Query) Answer {
	n.t.Helper()
	if q.Limit == 0 {
		q.Limit = MostKept
	}
	a, err := n.Read(n.t.Context(), q)
	if err != nil {
		n.t.Fatal(err)
	}
	return a
}

// expect checks the numbers of tenures, refusals and gaps of a lease.
func (n *node) expect(lease string, tenures, refusals, gaps int) Answer {
	n.t.Helper()
	a := n.read(Query{Name: lease})
	if len(a.Tenures.Records) != tenures || len(a.Refusals.Records) != refusals || len(a.Tenures.Gaps)+len(a.Refusals.Gaps) != gaps {
		n.t.Fatalf("%.20s has %d tenures, %d refusals, and the gaps %v %v; want %d, %d and %d gaps",
			lease, len(a.Tenures.Records), len(a.Refusals.Records), a.Tenures.Gaps, a.Refusals.Gaps, tenures, refusals, gaps)
	}
	return a
}

// neighbours are names that share the files of a lease.
func neighbours(lease string, count, length int) (names []string) {
	for i := 0; len(names) < count; i++ {
		if name := fmt.Sprintf("%0*d", length, i); tenureFile(name) == tenureFile(lease) {
			names = append(names, name)
		}
	}
	return names
}

func (n *node) checkBudget() {
	n.t.Helper()
	for i := range n.files {
		if info, err := os.Stat(n.files[i].path); err == nil && info.Size() > MinBytes/allFiles {
			n.t.Fatalf("%s has %d bytes", info.Name(), info.Size())
		}
	}
}

func TestABusyLeaseDoesNotPushOutAQuietOne(t *testing.T) {
	n := newNode(t)
	for range LeastKept {
		n.refuse("report", "quiet", n.hold("quiet", "batch"))
	}
	busy, long := neighbours("quiet", 1, 512)[0], strings.Repeat("x", 512)
	for range 10 {
		for range 200 {
			token := n.hold(busy, long)
			n.refuse(long, busy, token)
		}
		n.write(false)
		n.checkBudget()
	}
	n.expect("quiet", LeastKept, LeastKept, 0)
	a := n.read(Query{Name: busy})
	for _, l := range []List{a.Tenures, a.Refusals} {
		if len(l.Records) < LeastKept || len(l.Gaps) != 1 || l.Gaps[0].Why != Dropped || l.Gaps[0].Through >= l.Records[0].Index || l.Records[len(l.Records)-1].Index < n.index-1 {
			t.Errorf("the busy lease has %d records, and the gaps %v", len(l.Records), l.Gaps)
		}
	}
}

func TestAKeyWhoseRefusalsWereDroppedHasAGap(t *testing.T) {
	n := newNode(t)
	token := n.hold("db", "A")
	n.refuse("reports/rare", "db", token)
	for range 600 {
		n.refuse("reports/"+strings.Repeat("x", 500), "db", token)
	}
	n.write(false)
	n.expect("reports/rare", 0, 0, 1)
	n.expect("elsewhere", 0, 0, 0)
	for prefix, gaps := range map[string]int{"rep": 1, "reports/r": 1, "other": 0} {
		if got := n.read(Query{Prefix: prefix}).Refusals.Gaps; len(got) != gaps {
			t.Errorf("prefix %s has the gaps %v", prefix, got)
		}
	}
}

func TestOldRecordsGiveWayFirstAndLeaveAGap(t *testing.T) {
	n := newNode(t)
	names, today := neighbours("recent", 1500, 200), n.now
	n.now = today.Add(-2 * Week)
	n.grant("recent", "holds it for weeks")
	for _, name := range names[:500] {
		n.hold(name, "old")
	}
	n.now = today
	for range 100 {
		n.hold("recent", "new")
	}
	for _, name := range names[500:1000] {
		n.hold(name, "new")
	}
	n.write(false)
	n.expect(names[0], 0, 0, 1)
	if a := n.read(Query{Name: "recent", SinceMS: today.Add(-Week).UnixMilli()}); len(a.Tenures.Records) != 101 || len(a.Tenures.Gaps) != 0 {
		t.Errorf("of the last week there are %d tenures, and the gaps %v", len(a.Tenures.Records), a.Tenures.Gaps)
	}

	for _, name := range names[1000:] {
		n.hold(name, "newest")
	}
	n.write(false)
	n.checkBudget()
	n.expect(names[1499], 1, 0, 1)
	if a := n.read(Query{Name: names[500], SinceMS: today.UnixMilli()}); len(a.Tenures.Records) != 0 || len(a.Tenures.Gaps) != 1 {
		t.Errorf("beyond the budget, the oldest lease has %+v", a.Tenures)
	}
}

func TestAReplayOfTheLogRecordsNothingTwice(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.write(true)
	snapshot := n.index
	for range 3 {
		n.refuse("report", "", n.hold("db", "B"))
		n.write(false)
		n.hold("db", "C") // only in the buffer
		if first := n.expect("db", 3, 1, 0).Tenures.Records[0]; first.Holder != "A" || first.GrantedMS != n.now.UnixMilli() || first.Index != 2 {
			t.Fatalf("the first tenure is %+v", first)
		}
		n.restart(snapshot)
	}
}

func TestALateWriterIsFoundByItsTokenAlone(t *testing.T) {
	n := newNode(t)
	token := n.hold("db", "A")
	n.write(true)
	n.restart(n.index) // forgets whose token it was
	n.index++
	n.Record(n.index, n.now, []fsm.Event{{
		Kind: fsm.EventRefused, Index: n.index, Name: "new-key", Lease: "secret", Token: token, Writer: &fsm.Writer{CurrentHolder: "of secret", CurrentToken: 1},
	}})
	n.refuse("other-key", "", n.index+1)
	n.grant("db", "gets a token that was refused before it was issued")
	if r := n.expect("db", 2, 1, 0).Refusals.Records[0]; r.Holder != "A" || r.Lease != "db" || r.Key != "new-key" || r.CurrentHolder != "" {
		t.Errorf("the refusal is %+v", r)
	}
	n.expect("new-key", 0, 1, 0)
	if a := n.read(Query{Prefix: "other"}); len(a.Refusals.Records) != 1 {
		t.Errorf("listed: %+v", a)
	}
}

func TestASnapshotFromTheLeaderLeavesALastingGap(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.Skip(100)
	n.index = 100
	n.hold("db", "B")
	n.write(true)
	n.restart(n.index)
	ms := n.now.UnixMilli()
	if got, want := n.expect("db", 2, 0, 2).Tenures.Gaps[0], (Gap{NotRecorded, 2, 100, ms, ms}); got != want {
		t.Errorf("the gap is %+v, want %+v", got, want)
	}
	if a := n.read(Query{Name: "db", SinceMS: ms + 1}); len(a.Tenures.Gaps)+len(a.Tenures.Records) != 0 {
		t.Errorf("since then: %+v", a)
	}
	for range 3 * maxGaps {
		n.index += 10
		n.Skip(n.index)
		n.hold("other", "C")
	}
	if gaps := n.read(Query{Name: "db"}).Tenures.Gaps; len(gaps) != maxGaps || gaps[0].After != 2 {
		t.Errorf("many gaps became %v", gaps)
	}
}

func TestARestoreEndsTenuresAtItsOwnTime(t *testing.T) {
	n := newNode(t)
	n.hold("other", "A")
	freed := n.grant("db", "A")
	n.grant("db", "B")
	n.now = n.now.Add(time.Hour)
	restored, at := n.apply(fsm.Event{Kind: fsm.EventRestored}), n.now.UnixMilli()
	n.now = n.now.Add(time.Hour)
	n.apply(fsm.Event{Kind: fsm.EventExpired, Name: "db", PreviousToken: freed, Reason: fsmpb.Reason_REASON_RESTORED})
	n.expect("db", 2, 0, 0)
	n.missed = []Gap{{Why: NotRecorded, Through: 1, UntilMS: at}} // as version 0.3.0 stores it
	n.write(true)
	n.restart(n.index)
	l := n.expect("db", 2, 0, 0).Tenures
	for _, r := range l.Records {
		if r.Index != restored || r.AtMS != at || r.Reason != fsmpb.Reason_REASON_RESTORED {
			t.Errorf("a tenure is %+v", r)
		}
	}
}

func TestALimitSparesPresentHolders(t *testing.T) {
	n := newNode(t)
	n.grant("db", "stays")
	n.hold("db", "A")
	n.hold("db", "B")
	l := n.read(Query{Name: "db", Limit: 1}).Tenures
	if len(l.Records) != 2 || l.Records[0].GrantedMS == 0 || l.Records[1].Holder != "B" || len(l.Gaps) != 1 || l.Gaps[0].Through != 3 {
		t.Errorf("got %+v", l)
	}
}

func TestDamageBecomesAGapAndRecordingGoesOn(t *testing.T) {
	rewrite := func(change func([]byte) []byte) func(string) error {
		return func(path string) error {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return os.WriteFile(path, change(b), 0o600)
		}
	}
	for name, damage := range map[string]func(path string) error{
		"flipped":   rewrite(func(b []byte) []byte { b[blockHeader+3] ^= 1; return b }),
		"cut":       rewrite(func(b []byte) []byte { return b[:len(b)-1] }),
		"zeroed":    rewrite(func(b []byte) []byte { return make([]byte, len(b)) }),
		"removed":   os.Remove,
		"directory": func(path string) error { return os.RemoveAll(filepath.Dir(path)) },
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprint(name, restart), func(t *testing.T) {
				n := newNode(t)
				n.hold("db", "A")
				n.write(true)
				if err := damage(n.files[tenureFile("db")].path); err != nil {
					t.Fatal(err)
				}
				if restart {
					n.restart(n.index)
				}
				for holders := range 2 {
					if l := n.read(Query{Name: "db"}).Tenures; len(l.Records) != holders || len(l.Gaps) != 1 || l.Gaps[0].Why != NotRecorded || l.Gaps[0].Through != 2 {
						t.Fatalf("with %d new holders: %+v", holders, l)
					}
					n.hold("db", "B")
					n.write(false)
				}
			})
		}
	}
}

func TestAFullOrHungDiskDelaysNoEntry(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.noRoom.Store(true)
	if err := n.flush(t.Context(), true); err != errNoRoom {
		t.Fatalf("flush: %v", err)
	}
	n.filesLock <- struct{}{} // a write that hangs
	long := strings.Repeat("x", 512)
	for range maxBuffered / 1024 {
		n.hold(long, long)
	}
	n.hold("db", "missed")
	if n.Dropped.Load() == 0 || n.buffered > maxBuffered+2048 {
		t.Fatalf("%d bytes are buffered, and %d records dropped", n.buffered, n.Dropped.Load())
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := n.Read(ended, Query{Name: "db", Limit: 1}); err == nil {
		t.Error("a query got past the hung write")
	}
	<-n.filesLock
	n.noRoom.Store(false)
	n.write(false)
	n.hold("db", "B")
	if g := n.expect("db", 2, 0, 2).Tenures.Gaps[0]; g.Through != n.index-2 || g.After < 2 {
		t.Errorf("the gap is %+v at index %d", g, n.index)
	}
}

func TestAnEarlierClustersHistoryIsDiscarded(t *testing.T) {
	n := newNode(t)
	n.hold("db", "A")
	n.hold("db", "B")
	n.write(true)
	n.Store, n.index = New(n.dir, MinBytes, func() bool { return true }, hclog.NewNullLogger()), 0
	n.Open(true)
	n.hold("db", "C")
	if r := n.expect("db", 1, 0, 0).Tenures.Records[0]; r.Holder != "C" {
		t.Errorf("the tenure is %+v", r)
	}
}

func FuzzFile(f *testing.F) {
	f.Add(encode([]Record{{kind: kindTenure, Token: 1, Lease: "db"}, {kind: kindRefusal, Index: 2, Key: "k"}}))
	f.Fuzz(func(t *testing.T, data []byte) {
		unpack(append([]byte(nil), data...))
		var all []Record
		decode(data, func(r *Record) { all = append(all, *r) })
		if size := sizeOf(trim(all, 64, time.Now())); size > 64 {
			t.Errorf("%d bytes are left", size)
		}
	})
}

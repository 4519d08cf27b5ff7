package mirror

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/feed"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A node is a state with its feed. The tests use it from one goroutine.
type node struct {
	t      *testing.T
	state  *fsm.State
	feed   *feed.Feed
	source *Source
	nowMS  uint64
	writer uint64
	// applied is called after each entry.
	applied func()
}

func newNode(t *testing.T, keptEvents, pieceItems int) *node {
	n := &node{t: t, state: fsm.New(), feed: feed.New(keptEvents, 100), applied: func() {}}
	n.source = NewSource(n, pieceItems)
	n.acquireWriter()
	return n
}

func (n *node) View(visit func(*fsm.State))          { visit(n.state) }
func (n *node) ViewExclusive(visit func(*fsm.State)) { visit(n.state) }

func (n *node) apply(c *fsmpb.Command) *fsmpb.Outcome {
	c.Term, c.NowMs = 1, n.nowMS
	o, events, err := n.state.Apply(n.state.Index()+1, 1, c)
	if err != nil {
		n.t.Fatal(err)
	}
	n.feed.Append(n.state.Index(), time.Time{}, events)
	n.applied()
	return o
}

func (n *node) acquire(a *fsmpb.Acquire) uint64 {
	return n.apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: a}}).Token
}

func (n *node) acquireWriter() {
	n.writer = n.acquire(&fsmpb.Acquire{Name: fmt.Sprint("writer", n.state.Index()), Holder: "w", TtlMs: 1 << 39})
}

func (n *node) write(kind fsmpb.WriteOp_Kind, key, value string) {
	op := &fsmpb.WriteOp{Kind: kind, Key: key}
	if kind == fsmpb.WriteOp_KIND_PUT {
		op.Value, op.Open = []byte(value), true
	}
	w := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: n.writer}}, Ops: []*fsmpb.WriteOp{op}}
	if o := n.apply(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}}); o.Code != fsmpb.Code_CODE_OK && o.Code != fsmpb.Code_CODE_NOT_FOUND {
		n.t.Fatalf("%v: %v", op, o)
	}
}

func (n *node) put(key, value string) { n.write(fsmpb.WriteOp_KIND_PUT, key, value) }

// changeSomething applies a random entry, inside or beside the prefix "a/".
func (n *node) changeSomething(r *rand.Rand) {
	name := fmt.Sprint([]string{"a/", "a/", "a/", "b/", "a"}[r.IntN(5)], r.IntN(30))
	n.nowMS += uint64(r.IntN(20))
	switch action := r.IntN(200); {
	case action < 80:
		n.put(name, strings.Repeat("v", r.IntN(50)))
	case action < 110:
		n.write(fsmpb.WriteOp_KIND_DELETE, name, "")
	case action < 160:
		metadata := []*fsmpb.Pair{{Key: "k", Value: strings.Repeat("m", r.IntN(9))}}
		n.acquire(&fsmpb.Acquire{Name: name[:min(3, len(name))], Holder: name, TtlMs: uint64(100 + r.IntN(5000)), Slots: 20, Metadata: metadata})
	case action < 180:
		if l, ok := n.state.Lease(name[:min(3, len(name))]); ok && l.HasHolders() {
			release := &fsmpb.Release{Name: l.Name, Token: l.Holders[r.IntN(len(l.Holders))].Token}
			n.apply(&fsmpb.Command{Op: &fsmpb.Command_Release{Release: release}})
		}
	case action < 198:
		n.apply(&fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
	case action == 198:
		n.apply(&fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: &fsmpb.DeletePrefix{Prefix: "a/1", Limit: 100}}})
	case r.IntN(3) == 0:
		n.apply(&fsmpb.Command{Op: &fsmpb.Command_RestoreBegin{RestoreBegin: &fsmpb.RestoreBegin{Id: "r", TtlMs: 1000}}})
		n.apply(&fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: &fsmpb.RestoreCommit{Id: "r", Base: n.state.Base()}}})
		n.acquireWriter()
	}
}

// A copy is what a client has: a description of each item.
type copyOf map[Item]string

func describeKey(k *fsm.Key) string       { return fmt.Sprint(k.Version, string(k.Value)) }
func describeHolder(h *fsm.Holder) string { return fmt.Sprint(h.Holder, h.Metadata) }

// listed returns what the state has for a mirror, and its size.
func (n *node) listed(o Options, hidden func(string) bool) (c copyOf, size fsm.Size) {
	c = copyOf{}
	keys, _ := n.state.Keys(o.Prefix, "", 1<<30)
	for _, k := range keys {
		if o.Keys && !hidden(k.Key) {
			c[Item{Name: k.Key}], size = describeKey(k), size.Plus(k.Size())
		}
	}
	leases, _ := n.state.Leases(o.Prefix, "", 1<<30)
	for _, l := range leases {
		for _, h := range l.Holders {
			if o.Leases {
				c[Item{l.Name, h.Token}], size = describeHolder(h), size.Plus(h.Size())
			}
		}
	}
	return c, size
}

type client struct {
	*Mirror
	copy          copyOf
	index         uint64
	steps, resets int
	itemsReceived int
}

var noLimit = fsm.Size{Items: 1 << 30, Bytes: 1 << 30}

func (n *node) open(o Options) *client {
	watcher, err := n.feed.Watch(0, o.Selection())
	if err != nil {
		n.t.Fatal(err)
	}
	c := &client{Mirror: n.source.Open(watcher, o)}
	n.t.Cleanup(c.Close)
	return c
}

// receive applies the next piece, and reports whether it has ended a step.
func (c *client) receive() (last bool, err error) {
	p, err := c.Next()
	if p.Reset {
		c.copy = copyOf{}
		c.resets++
	}
	for _, k := range p.Keys {
		c.copy[Item{Name: k.Key}] = describeKey(k)
	}
	for _, h := range p.Holders {
		c.copy[Item{h.Lease, h.Token}] = describeHolder(h)
	}
	for _, key := range p.Deleted {
		delete(c.copy, Item{Name: key})
	}
	for _, item := range p.Ended {
		delete(c.copy, item)
	}
	c.itemsReceived += p.size.Items
	if p.Last {
		c.index = p.Index
		c.steps++
	}
	return p.Last, err
}

// finishStep receives pieces until a step ends, and calls between after each other one.
func (c *client) finishStep(t *testing.T, between func()) error {
	t.Helper()
	for range 10_000 {
		if last, err := c.receive(); last || err != nil {
			return err
		}
		between()
	}
	t.Fatal("the step does not end")
	return nil
}

func nothing() {}

// Six clients of different speeds share two views, while the state changes between any two of their pieces.
func TestP17_EveryCopyIsAStateThatTheNodeHad(t *testing.T) {
	var onViews, withoutView int
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 0))
		n := newNode(t, []int{8, 60, 10_000}[seed%3], 1+r.IntN(6))
		o := Options{Prefix: "a/", Keys: seed%4 != 1, Leases: seed%4 != 2, Limit: noLimit}
		hidden := func(key string) bool { return seed%2 == 0 && key == "a/7" }
		states, sizes := map[uint64]copyOf{}, map[uint64]fsm.Size{}
		n.applied = func() { states[n.state.Index()], sizes[n.state.Index()] = n.listed(o, hidden) }
		n.applied()
		var clients []*client
		for range 2000 {
			n.changeSomething(r)
			if len(clients) < 6 && r.IntN(200) == 0 {
				c := n.open(o)
				c.Hide(hidden)
				c.index = n.state.Index()
				clients = append(clients, c)
			}
			for speed, c := range clients {
				if r.IntN(1<<speed) > 0 {
					continue
				}
				before := c.index
				last, err := c.receive()
				if c.view != nil {
					onViews++
				} else if c.pieces > piecesWithoutView {
					withoutView++
				}
				switch {
				case err != nil || len(n.source.views) > MaxViews:
					t.Fatalf("seed %d: %v, with %d views", seed, err, len(n.source.views))
				case last && (!maps.Equal(c.copy, states[c.index]) || c.size != sizes[c.index] || c.index < before):
					t.Fatalf("seed %d: after index %d, the copy of index %d is\n%v, %v\nwant\n%v, %v", seed, before, c.index, c.copy, c.size, states[c.index], sizes[c.index])
				}
			}
		}
		for _, c := range clients {
			if err := errors.Join(c.finishStep(t, nothing), c.finishStep(t, nothing)); err != nil || c.index != n.state.Index() || !maps.Equal(c.copy, states[c.index]) {
				t.Fatalf("seed %d: a client ends at index %d of %d: %v", seed, c.index, n.state.Index(), err)
			}
		}
		if len(n.source.views) > 0 {
			t.Errorf("seed %d: a view is left", seed)
		}
	}
	if onViews == 0 || withoutView == 0 {
		t.Errorf("%d pieces came from a view, and %d found none", onViews, withoutView)
	}
}

func (n *node) fill(count int) {
	for i := range count {
		n.put(fmt.Sprint("a/", i), "v")
	}
}

var keysOfA = Options{Prefix: "a/", Keys: true, Limit: noLimit}

// The keys change faster than the slow clients read them, and more often than the feed keeps.
func TestSlowClientsFinishAndKeepNoQuickOneOut(t *testing.T) {
	n := newNode(t, 50, 4)
	n.fill(200)
	var slow []*client
	for range 8 {
		slow = append(slow, n.open(keysOfA))
	}
	r := rand.New(rand.NewPCG(1, 0))
	crowded := 0
	for range 4000 {
		for _, c := range slow {
			n.put(fmt.Sprint("a/", r.IntN(200)), "v")
			if r.IntN(2) == 0 {
				continue
			}
			if _, err := c.receive(); err != nil {
				t.Fatal(err)
			}
		}
		if len(n.source.views) == MaxViews && crowded < 20 {
			crowded++
			quick := n.open(keysOfA)
			if err := quick.finishStep(t, nothing); err != nil || len(quick.copy) != 200 || quick.resets != 1 {
				t.Fatalf("a quick client has %d keys after %d resets: %v", len(quick.copy), quick.resets, err)
			}
			quick.Close()
		}
	}
	for i, c := range slow {
		if c.steps < 3 {
			t.Errorf("slow client %d has finished %d steps", i, c.steps)
		}
	}
	if crowded == 0 {
		t.Error("the views were never all taken")
	}
}

func TestP17_AStepThatCannotEndFailsItsMirror(t *testing.T) {
	n := newNode(t, 10_000, PieceItems)
	large := strings.Repeat("v", pieceBytes)
	const keys = 10
	for i := range keys {
		n.put(fmt.Sprint("a/", i), large)
	}
	for range MaxViews {
		n.put("b", "so that the views differ")
		for stopped := n.open(keysOfA); stopped.view == nil; {
			if _, err := stopped.receive(); err != nil {
				t.Fatal(err)
			}
		}
	}
	c, puts := n.open(keysOfA), 0
	twoPuts := func() {
		for range 2 {
			puts++
			n.put(fmt.Sprint("a/", puts%keys), large)
		}
	}
	for range 100 { // these steps have more together than one may have
		for range keys / 2 {
			twoPuts()
		}
		if err := c.finishStep(t, nothing); err != nil {
			t.Fatalf("a client that keeps up: %v", err)
		}
	}
	twoPuts()
	if err := c.finishStep(t, twoPuts); !errors.Is(err, ErrTooSlow) {
		t.Errorf("a client that reads half of the changes: got %v", err)
	}
}

func TestAPieceLooksAtALimitedNumberOfDeletedKeys(t *testing.T) {
	n := newNode(t, 50, PieceItems)
	const keys = 3 * maxPages * pageItems
	n.fill(keys)
	for i := 1; i < keys; i++ {
		n.write(fsmpb.WriteOp_KIND_DELETE, fmt.Sprint("a/", i), "")
	}
	c, pieces := n.open(keysOfA), 1
	if err := c.finishStep(t, func() { pieces++ }); err != nil || len(c.copy) != 1 || pieces < 3 {
		t.Errorf("got %d keys in %d pieces: %v", len(c.copy), pieces, err)
	}
}

func TestOnlyChangesAreSentAgain(t *testing.T) {
	n := newNode(t, 50, PieceItems)
	n.fill(5000)
	c := n.open(Options{Prefix: "a/", Keys: true, Leases: true, Limit: noLimit})
	token := n.acquire(&fsmpb.Acquire{Name: "a/lease", Holder: "h", TtlMs: 1000})
	if err := errors.Join(c.finishStep(t, nothing), c.finishStep(t, nothing)); err != nil {
		t.Fatal(err)
	}
	c.itemsReceived = 0
	for range 500 { // more than the feed keeps
		n.put("b/other", "v")
	}
	n.apply(&fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: []*fsmpb.Renewal{{Name: "a/lease", Token: token}}}}})
	n.acquire(&fsmpb.Acquire{Name: "a/lease", Holder: "waiter", TtlMs: 1000, WaitMs: 1000, Request: &fsmpb.Request{Key: "k", Path: "p", Digest: []byte("d")}})
	n.write(fsmpb.WriteOp_KIND_FENCE, "a/1", "")
	for range 10 {
		n.put("a/2", "new")
	}
	if last, err := c.receive(); !last || err != nil || c.itemsReceived != 1 || c.resets != 1 || n.state.QueueLength("a/lease") != 1 {
		t.Errorf("got %d items after %d resets: %v", c.itemsReceived, c.resets, err)
	}
}

func TestAPrefixBeyondTheLimitIsRefusedWithItsSize(t *testing.T) {
	const itemBytes = len("a/1000") + len("v")
	exact := fsm.Size{Items: 2000, Bytes: 2000 * itemBytes}
	for name, grow := range map[string]func(*node) fsm.Size{
		"a key":   func(n *node) fsm.Size { n.put("a/x", ""); return fsm.Size{Items: 1, Bytes: 3} },
		"a value": func(n *node) fsm.Size { n.put("a/1000", "vv"); return fsm.Size{Bytes: 1} },
		"a holder": func(n *node) fsm.Size {
			n.acquire(&fsmpb.Acquire{Name: "a/x", Holder: "h", TtlMs: 100})
			return fsm.Size{Items: 1, Bytes: 4}
		},
	} {
		n := newNode(t, 50, PieceItems)
		for i := range exact.Items {
			n.put(fmt.Sprint("a/", 1000+i), "v")
		}
		o := Options{Prefix: "a/", Keys: true, Leases: true, Limit: exact}
		early := n.open(o)
		if err := early.finishStep(t, nothing); err != nil {
			t.Fatalf("at the limit: %v", err)
		}
		want := exact.Plus(grow(n))
		for _, c := range []*client{early, n.open(o)} {
			large, ok := errors.AsType[*TooLargeError](c.finishStep(t, nothing))
			if !ok || large.Size != want {
				t.Errorf("after %s: got %v, want the size %v", name, large, want)
			}
		}
	}
}

func TestAClientThatReadsNothingCostsBoundedMemory(t *testing.T) {
	n := newNode(t, 1<<20, PieceItems)
	c := n.open(keysOfA)
	if err := c.finishStep(t, nothing); err != nil {
		t.Fatal(err)
	}
	n.fill(2 * maxChanged)
	err := c.finishStep(t, func() {
		if len(c.changed) > maxChanged {
			t.Fatalf("it remembers %d names", len(c.changed))
		}
	})
	if err != nil || len(c.copy) != 2*maxChanged {
		t.Errorf("got %d keys: %v", len(c.copy), err)
	}
}

func TestAMirrorEndsWithTheWatchesAlsoOnAView(t *testing.T) {
	n := newNode(t, 50, 1)
	n.fill(100)
	c := n.open(keysOfA)
	ended := errors.New("the node has fallen behind")
	err := c.finishStep(t, func() {
		if c.view != nil {
			n.feed.End(ended)
		}
	})
	if c.Close(); err != ended || len(n.source.views) > 0 || n.feed.Watchers() > 0 {
		t.Errorf("got %v, and %d views and %d watchers are left", err, len(n.source.views), n.feed.Watchers())
	}
}

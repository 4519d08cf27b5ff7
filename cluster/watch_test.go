package cluster

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"fencepost/cluster/feed"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// eventsOf are all events of a node from an index on, up to one that its state
// has reached.
func eventsOf(t *testing.T, n *simNode, from, upTo uint64) (events []fsm.Event) {
	t.Helper()
	events, _ = datedEventsOf(t, n, from, upTo)
	return events
}

// datedEventsOf also has the time of each event, in nanoseconds since 1970.
func datedEventsOf(t *testing.T, n *simNode, from, upTo uint64) (events []fsm.Event, times []int64) {
	t.Helper()
	w, err := n.Watch(from, feed.Selection{Kinds: feed.All})
	if err != nil {
		t.Fatalf("watch %s from %d: %v", n.cfg.Name, from, err)
	}
	defer w.Close()
	for w.Reached() < upTo {
		entries, err := w.Next(t.Context(), 10*time.Second)
		if err != nil {
			t.Fatalf("watch %s: %v", n.cfg.Name, err)
		}
		for _, e := range entries {
			events = append(events, e.Events...)
			for range e.Events {
				times = append(times, e.Time.UnixNano())
			}
		}
	}
	return events, times
}

// holdings are the leases that are held and the keys that have a value.
type holdings struct {
	leases map[string]string
	keys   map[string]uint64 // the token of the value
}

func (h holdings) equal(o holdings) bool {
	return maps.Equal(h.leases, o.leases) && maps.Equal(h.keys, o.keys)
}

func listState(s *fsm.State) holdings {
	h := holdings{map[string]string{}, map[string]uint64{}}
	leases, _ := s.Leases("", "", 10_000)
	for _, l := range leases {
		for _, holder := range l.Holders {
			h.leases[l.Name] = fmt.Sprint(holder.Holder, holder.Token)
		}
	}
	keys, _ := s.Keys("", "", 10_000)
	for _, k := range keys {
		h.keys[k.Key] = k.Token
	}
	return h
}

func (h holdings) see(e *fsm.Event) {
	switch e.Kind {
	case fsm.EventGranted:
		h.leases[e.Name] = fmt.Sprint(e.Holder, e.Token)
	case fsm.EventReleased, fsm.EventExpired:
		delete(h.leases, e.Name)
	case fsm.EventPut:
		h.keys[e.Name] = e.Token
	case fsm.EventDeleted:
		delete(h.keys, e.Name)
	}
}

// All nodes tell the same events, also one that was started again and has them
// from its log; and they make every list of the state, at its index.
func TestP13_EventsMakeTheStateOnEveryNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		began := time.Now().UnixNano()
		lists := map[uint64]holdings{}
		note := func(n *simNode) { n.machine.View(func(st *fsm.State) { lists[st.Index()] = listState(st) }) }
		for round := range 12 {
			l := s.leader()
			g := l.mustAcquire(fmt.Sprint("l", round%5), 200*time.Millisecond)
			note(l)
			for i := range 3 {
				if o, err := l.put(fmt.Sprint("k", (round+i)%7), g.Token, "v"); err != nil || o.Code != fsmpb.Code_CODE_OK {
					t.Fatal(o, err)
				}
				note(l)
			}
			if o, err := l.put("k0", 1<<40, "v"); err != nil || o.Code != fsmpb.Code_CODE_TOKEN_NOT_ISSUED {
				t.Fatal(o, err)
			}
			if round%4 == 3 {
				l.crash()
				s.leader(l)
				l.restart()
				continue
			}
			time.Sleep(time.Duration(100+50*round) * time.Millisecond) // some expire, some do not
			note(l)
		}
		s.sameEverywhere()
		l := s.leader()
		note(l)
		end := l.Status().Index
		want, times := datedEventsOf(t, l, 1, end)
		if !slices.IsSorted(times) || times[0] < began || times[len(times)-1] > time.Now().UnixNano() { // all nodes have the same clock here
			t.Errorf("the events happened at %v", times)
		}
		for _, n := range s.nodes {
			got, at := datedEventsOf(t, n, 1, end)
			if !reflect.DeepEqual(got, want) || !slices.Equal(at, times) {
				t.Errorf("%s tells other events than the leader:\n%v\n%v\nat %v, and not %v", n.cfg.Name, got, want, at, times)
			}
		}
		h := holdings{map[string]string{}, map[string]uint64{}}
		compared := 0
		for index := uint64(1); index <= end; index++ {
			for ; len(want) > 0 && want[0].Index == index; want = want[1:] {
				h.see(&want[0])
			}
			if list, ok := lists[index]; ok {
				compared++
				if !h.equal(list) {
					t.Fatalf("at %d: rebuilt %v, listed %v", index, h, list)
				}
			}
		}
		if compared < 40 {
			t.Errorf("only %d lists were compared", compared)
		}
	})
}

// What a node has only as a snapshot it cannot tell, and says so.
func TestP13_AfterASnapshotANodeSaysWhatIsGone(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		for i := range 5 {
			l.mustAcquire(fmt.Sprint("l", i), time.Minute)
		}
		if err := l.life.Member().Raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		at := l.Status().Index
		after := l.mustAcquire("after", time.Minute)
		l.crash()
		other := s.leader(l)
		l.restart()
		s.sameEverywhere()
		var c *feed.CompactedError
		if _, err := l.Watch(1, feed.Selection{Kinds: feed.AllButRenewals}); !errors.As(err, &c) || c.Oldest == 0 || c.Oldest > at+1 {
			t.Fatalf("from 1 on: %v, want what is from %d on", err, at+1)
		}
		upTo := l.Status().Index
		got, want := eventsOf(t, l, c.Oldest, upTo), eventsOf(t, other, c.Oldest, upTo)
		if !reflect.DeepEqual(got, want) || len(got) == 0 || got[0].Token != after.Token {
			t.Errorf("after the snapshot: got %v, want %v", got, want)
		}
	})
}

// A node that is cut off from the others ends its watches, whatever it was, and
// takes none until it is back; the others go on.
func TestP13_ANodeWithoutALeaderEndsItsWatches(t *testing.T) {
	for _, leads := range []bool{true, false} {
		inSim(t, func(t *testing.T, s *sim) {
			lost := s.leader()
			for _, n := range s.nodes {
				if !leads && n != lost {
					lost = n
					break
				}
			}
			watchers := map[*simNode]*feed.Watcher{}
			ends := map[*simNode]chan error{}
			for _, n := range s.nodes {
				w, err := n.Watch(0, feed.Selection{Kinds: feed.AllButRenewals})
				if err != nil {
					t.Fatal(err)
				}
				end := make(chan error, 1)
				watchers[n], ends[n] = w, end
				go func() {
					defer w.Close()
					for {
						if _, err := w.Next(t.Context(), time.Hour); err != nil {
							end <- err
							return
						}
					}
				}()
			}
			began := time.Now()
			s.cut(lost)
			if err := <-ends[lost]; !errors.Is(err, ErrNoLeader) {
				t.Errorf("the watch of the lost node ended with %v", err)
			}
			if took := time.Since(began); took > 3500*time.Millisecond {
				t.Errorf("it took %s", took)
			}
			if _, err := lost.Watch(0, feed.Selection{Kinds: feed.AllButRenewals}); !errors.Is(err, ErrNoLeader) {
				t.Errorf("a new watch there: %v", err)
			}
			s.leader(lost).mustAcquire("l", time.Minute)
			time.Sleep(5 * time.Second)
			for n, end := range ends {
				if leads {
					break // without a leader for as long as the election takes
				}
				select {
				case err := <-end:
					t.Errorf("the watch of %s, which has a leader, ended with %v", n.cfg.Name, err)
				default:
				}
			}
			s.connectAll()
			s.sameEverywhere()
			for range 100 {
				if lost.life.KnowsLeader() && lost.checkWatchLag() == nil {
					break
				}
				time.Sleep(50 * time.Millisecond)
			}
			w, err := lost.Watch(watchers[lost].Reached()+1, feed.Selection{Kinds: feed.AllButRenewals})
			if err != nil {
				t.Fatalf("resume at the node that is back: %v", err)
			}
			defer w.Close()
			if entries, err := w.Next(t.Context(), time.Minute); err != nil || len(entries) != 1 || entries[0].Events[0].Name != "l" {
				t.Errorf("resumed: %v %v", entries, err)
			}
		})
	}
}

func TestClosingEndsWatches(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		w, err := l.Watch(0, feed.Selection{Kinds: feed.AllButRenewals})
		if err != nil {
			t.Fatal(err)
		}
		end := make(chan error, 1)
		go func() {
			_, err := w.Next(t.Context(), time.Hour)
			end <- err
		}()
		began := time.Now()
		l.stop()
		if err := <-end; !errors.Is(err, ErrShuttingDown) || time.Since(began) > 5*time.Second {
			t.Errorf("ended with %v after %s", err, time.Since(began))
		}
		if _, err := l.Watch(0, feed.Selection{Kinds: feed.AllButRenewals}); !errors.Is(err, ErrShuttingDown) {
			t.Errorf("a new watch: %v", err)
		}
	})
}

// Known cases of watches that repeat, lose or hang.

// A watcher asks one node after another for what comes next, while one of them
// now and then is behind or cut off. Such a node waits for the index or says that
// it has no leader; what comes is every event once, in order. An index far above
// all is waited for.
func TestP13_ResumedAtAnyNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		var behind *simNode
		for _, n := range s.nodes {
			if n != l {
				behind = n
			}
		}
		next, last := l.Status().Index+1, uint64(0)
		far, err := l.Watch(1<<62, feed.Selection{Kinds: feed.AllButRenewals})
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		var got []uint64
		said, waited := 0, 0
		// A node that is connected again may hear the leader before it has the entries.
		refused := func(err error) bool { return errors.Is(err, ErrNoLeader) || errors.Is(err, ErrCatchingUp) }
		for round := range 60 {
			g := l.mustAcquire(fmt.Sprint("l", round), time.Hour)
			last = g.Token
			switch round % 20 {
			case 5:
				s.cut(behind)
			case 15:
				s.connectAll()
			}
			n := s.nodes[round%3]
			w, err := n.Watch(next, feed.Selection{Kinds: feed.AllButRenewals})
			if refused(err) {
				said++
				time.Sleep(250 * time.Millisecond)
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			if n.Status().Index < next {
				waited++
			}
			entries, err := w.Next(t.Context(), 500*time.Millisecond)
			w.Close()
			if err != nil && !refused(err) {
				t.Fatal(err)
			}
			for _, e := range entries {
				if e.Index < next {
					t.Fatalf("%s went back to %d, %d was asked for", n.cfg.Name, e.Index, next)
				}
				next = e.Index + 1
				for _, ev := range e.Events {
					got = append(got, ev.Index)
				}
			}
			time.Sleep(250 * time.Millisecond)
		}
		if said == 0 || waited == 0 {
			t.Fatalf("the fault did not land: %d times refused, %d times behind", said, waited)
		}
		for _, e := range eventsOf(t, l, next, last) {
			got = append(got, e.Index)
		}
		var want []uint64
		for _, e := range eventsOf(t, l, 1, last) {
			want = append(want, e.Index)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) || len(got) != 60 {
			t.Errorf("got %v\nwant %v", got, want)
		}
		if entries, err := far.Next(t.Context(), time.Second); err != nil || len(entries) != 0 {
			t.Errorf("from far above: %v %v", entries, err)
		}
	})
}

// A watch at a node that is cut off ends within moments. Resumed elsewhere, and
// at the node when it is back, it tells what happened meanwhile, once and in order.
func TestP13_ACutOffNodesWatchEndsAndIsResumed(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		var lost, other *simNode
		for _, n := range s.nodes {
			if n != l && lost == nil {
				lost = n
			} else if n != l {
				other = n
			}
		}
		first := l.mustAcquire("db", 5*time.Second)
		s.sameEverywhere()
		w, err := lost.Watch(0, feed.Selection{Kinds: feed.AllButRenewals})
		if err != nil {
			t.Fatal(err)
		}
		from := lost.Status().Index + 1
		s.cut(lost)
		cutAt := time.Now()
		if entries, err := w.Next(t.Context(), time.Hour); !errors.Is(err, ErrNoLeader) || len(entries) != 0 {
			t.Fatalf("the watch of the node that is cut off: %v %v", entries, err)
		}
		w.Close()
		if took := time.Since(cutAt); took > 4*time.Second {
			t.Errorf("it took %s", took)
		}
		l.untilFree("db", 6*time.Second)
		second := l.mustAcquire("db", time.Hour)
		time.Sleep(time.Minute)
		story := func(n *simNode) (got string) {
			time.Sleep(200 * time.Millisecond) // it knows that it has caught up only from the next message
			for _, e := range eventsOf(t, n, from, second.Token) {
				got += fmt.Sprintf("%s %s: %d, was %d; ", e.Kind, e.Name, e.Token, e.PreviousToken)
			}
			return got
		}
		want := fmt.Sprintf("expired db: 0, was %d; granted db: %d, was %d; ", first.Token, second.Token, first.Token)
		if got := story(other); got != want {
			t.Errorf("at another node: %q, want %q", got, want)
		}
		s.connectAll()
		s.sameEverywhere()
		for !lost.life.KnowsLeader() {
			time.Sleep(50 * time.Millisecond)
		}
		if got := story(lost); got != want {
			t.Errorf("at the node that is back: %q, want %q", got, want)
		}
	})
}

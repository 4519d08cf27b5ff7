package sim

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testtools"
)

// amongFounders runs a test on a new cluster whose followers can't register, as soon as it has a leader.
func amongFounders(t *testing.T, run func(t *testing.T, w *world)) {
	holdBack := func(w *world) { w.late.Store(true) }
	inQuietWorld(t, Options{Seed: 1}, holdBack, func(t *testing.T, w *world) {
		for began := time.Now(); w.leading() == nil; time.Sleep(time.Millisecond) {
			if time.Since(began) > reportBound {
				t.Fatal("nobody leads")
			}
		}
		run(t, w)
	})
}

// joinAs asks the leader to admit an empty node with this name, at addresses that no member has.
func (w *world) joinAs(t *testing.T, name string) error {
	node := &fsmpb.Node{Name: name, Id: name + "-new", RaftAddr: name + ".new:81", HttpAddr: name + ".new:80", Voter: true, Understands: fsm.Understands}
	return w.leading().node.Join(t.Context(), node)
}

// expectOnlyHosts waits until all hosts are ready, and checks that the cluster has no other member.
func (w *world) expectOnlyHosts(t *testing.T) {
	t.Helper()
	w.calm()
	if members, _ := w.leading().node.Members(t.Context()); len(members) != len(w.hosts) {
		t.Errorf("the members are %+v, want %d", members, len(w.hosts))
	}
}

func TestAFoundersNameIsTakenBeforeItHasRegistered(t *testing.T) {
	amongFounders(t, func(t *testing.T, w *world) {
		leader := w.leader()
		for _, h := range append([]*host{leader}, w.others(leader)...) {
			if err := w.joinAs(t, h.name); !errors.Is(err, cluster.ErrNameInUse) {
				t.Errorf("a second %s, while %s leads: got %v, want ErrNameInUse", h.name, leader.name, err)
			}
		}
		w.expectOnlyHosts(t)
	})
}

func TestAFoundersNameStaysTakenUnderTheNextLeader(t *testing.T) {
	amongFounders(t, func(t *testing.T, w *world) {
		first := w.leader()
		first.crash()
		next := w.awaitOtherLeader(first)
		if next == nil {
			t.Fatal("nobody has taken over")
		}
		for _, h := range w.others(first) {
			if err := w.joinAs(t, h.name); !errors.Is(err, cluster.ErrNameInUse) {
				t.Errorf("a second %s, while %s leads: got %v, want ErrNameInUse", h.name, next.name, err)
			}
		}
		w.must(first.start())
		w.expectOnlyHosts(t)
	})
}

func TestAFounderThatRunsNoRaftYetKeepsItsName(t *testing.T) {
	amongFounders(t, func(t *testing.T, w *world) {
		slow := w.others(w.leader())[0]
		slow.crash()
		stop := slow.serveAsNewcomer()
		time.Sleep(10 * time.Second) // the heartbeats to it fail

		err := w.joinAs(t, slow.name)

		if !errors.Is(err, cluster.ErrNameInUse) {
			t.Errorf("got %v, want ErrNameInUse", err)
		}
		stop()
		w.must(slow.start())
		w.expectOnlyHosts(t)
	})
}

// One founder is down, and another can't register. The new name begins like a founder's id.
func TestUnrecordedFoundersKeepNoOtherNameOut(t *testing.T) {
	amongFounders(t, func(t *testing.T, w *world) {
		followers := w.others(w.leader())
		followers[0].crash()

		if err := w.joinAs(t, followers[1].name+"-b"); err != nil {
			t.Error(err)
		}
	})
}

// The emptied founder comes back at another address, so only its name leads to its former identity.
func TestAnEmptiedFounderReplacesItsUnrecordedSelf(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	amongFounders(t, func(t *testing.T, w *world) {
		h := w.others(w.leader())[0]
		h.lose()
		w.net.places.move(h.name)
		stop := h.serveAsNewcomer()

		w.expect(replaceBound, "the emptied founder is admitted", func() bool { return w.takeIn(t.Context(), h) == nil })

		stop()
		h.found()
		w.must(h.start())
		w.expectOnlyHosts(t)
		if s := w.statusAt(w.leader()); s == nil || !slices.ContainsFunc(s.Nodes, func(n wire.Node) bool { return n.ID == h.id }) {
			t.Errorf("the status lacks %s: %+v", h.id, s)
		}
	})
}

package sim

import (
	"slices"
	"testing"
	"time"
)

func TestP8_AnUnreachableLeaderStaysIfItsFollowersCannotReachEachOther(t *testing.T) {
	inCalmWorld(t, Options{}, func(t *testing.T, w *world, leader *host) {
		others := w.others(leader)
		for _, l := range w.across(others[:1], others[1:]) {
			l.cut()
		}
		w.expectUnreachableLeaderStays(t, leader)
		if s := others[0].up.Load().node.PeerStatus(); s.Unfit {
			t.Errorf("a healthy follower is unfit: %q", s.Problem)
		}
		for _, l := range w.across(others[:1], others[1:]) {
			l.heal()
		}
		w.expect(givesWayWithin, "another node leads", func() bool { return slices.Contains(others, w.leader()) })
	})
}

// Behind a firewall, a former leader gets no request for its vote, so the others seem idle to it.
// Here its successor crashes during the hand-over, and the third node lacks an entry.
func TestP8_AnUnreachableFormerLeaderWaitsUntilItIsReached(t *testing.T) {
	for _, heals := range []bool{false, true} {
		inCalmWorld(t, Options{}, func(t *testing.T, w *world, leader *host) {
			others := w.others(leader)
			deadLinks := w.across([]*host{leader}, others[1:])
			for _, l := range deadLinks {
				l.cut()
			}
			w.commit(t)
			heal := slowDown(others, 300*time.Millisecond)
			w.net.firewall(leader.name).cut()
			w.expect(3*givesWayWithin, "it gives way", func() bool { return w.leader() == nil })
			others[0].crash()
			heal()
			for _, l := range deadLinks {
				l.heal()
			}
			time.Sleep(30 * time.Second)
			if w.leader() != nil {
				t.Fatalf("it has not waited for half a minute: %s", w.describe(w.topology()))
			}
			if heals {
				w.net.firewall(leader.name).heal()
				w.expectServing(10 * time.Second)
			} else {
				w.expectServing(time.Minute)
			}
		})
	}
}

// The copy answers at its member's address, but gives no vote.
func TestP8_AnUnreachableLeaderStaysIfTheThirdVoterIsACopy(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		h := w.others(leader)[0]
		c, _ := w.copyNode(h, copyHost)
		w.startCopy(w.newRand(), h, c)
		w.expectCopy(c)
		c.crash()
		h.crash()
		for _, l := range w.across([]*host{leader}, []*host{c}) { // or the leader would bring it up to date
			l.cut()
		}
		w.net.places.move(h.name)
		w.net.places.set(copyHost, place{address: h.name})
		w.must(c.start())
		w.expectUnreachableLeaderStays(t, leader)
		w.expectCopy(c)
	})
}

func (w *world) expectUnreachableLeaderStays(t *testing.T, leader *host) {
	t.Helper()
	w.net.firewall(leader.name).cut()
	term, _ := leader.leads()
	time.Sleep(2 * givesWayWithin)
	if now, leads := leader.leads(); !leads || now != term {
		t.Errorf("it has not kept term %d: %s", term, w.describe(w.topology()))
	}
}

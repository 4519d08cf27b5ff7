package sim

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testtools"
)

// inQuietWorld runs a test on nodes without load or random faults. It fails at any finding.
func inQuietWorld(t *testing.T, opts Options, before func(w *world), run func(t *testing.T, w *world)) {
	if os.Getenv("SIM_LOG") != "" {
		opts.Log = os.Stderr
	}
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(opts)
		w.late.Store(false)
		if before != nil {
			before(w)
		}
		for _, h := range w.hosts {
			w.must(h.start())
		}
		defer func() {
			w.over.Store(true)
			for _, h := range w.machines() {
				h.crash()
			}
			time.Sleep(time.Minute) // what is still on its way ends
			for _, finding := range w.wrong.all {
				t.Error(finding)
			}
		}()
		run(t, w)
	})
}

// commit makes the leader write an entry, and waits until it is committed.
func (w *world) commit(t *testing.T) {
	t.Helper()
	w.expect(reportBound, "an entry is committed", func() bool {
		p := w.leading()
		if p == nil {
			return false
		}
		_, err := p.node.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "job", Holder: "h", TtlMs: 3_600_000}, cluster.AcquireOptions{})
		return err == nil
	})
}

// notReady is why a node is not ready; "": it is.
func notReady(h *host) string {
	if err := h.up.Load().node.Ready(); err != nil {
		return err.Error()
	}
	return ""
}

func (w *world) expectCopy(c *host) {
	w.expect(reportBound, c.name+" says that it is a copy", func() bool { return strings.Contains(notReady(c), "is a copy") })
}

func TestP9_CopiesMovesAndFalseAddresses(t *testing.T) {
	seeds := uint64(6)
	if testing.Short() {
		seeds = 1
	}
	for _, f := range append([]fault{{"all move", 1, moveAll}, {"a majority moves", 1, moveMajority}}, loneFaults...) {
		for seed := range seeds {
			t.Run(fmt.Sprint(f.name, "/", seed), func(t *testing.T) {
				inQuietWorld(t, Options{Seed: seed, Nodes: 3 + 2*int(seed%2)}, nil, func(t *testing.T, w *world) {
					w.commit(t) // a live lease keeps the leader writing
					w.calm()
					if !f.land(w, w.newRand()) {
						testtools.SkipRaftAddressRace(t)
						t.Error("the fault has not landed")
					}
					w.calm()
				})
			})
		}
	}
}

// A clone may have some or all of the flags of its original, and so advertise that one's addresses.
func TestP9_ACloneThatAdvertisesItsOriginalsAddresses(t *testing.T) {
	for name, p := range map[string]place{
		"HTTP": {copyHost, "n3", ""},
		"Raft": {copyHost, "", "n3"},
		"both": {copyHost, "n3", "n3"},
	} {
		t.Run(name, func(t *testing.T) {
			inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
				w.commit(t)
				w.calm()
				h, r := w.hosts[2], w.newRand()
				c, _ := w.copyNode(h, copyHost)
				w.net.places.set(copyHost, p)
				w.startCopy(r, h, c)
				w.expectCopy(c)
				w.leaveOnlyCopy(r, h, c)
				w.calm()
			})
		})
	}
}

// The member is down when its copy starts, so only the leader knows what the copy lacks.
func TestP9_AStaleCopyGetsNoEntriesWhileItsMemberRestarts(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		h := w.others(w.leader())[0]
		c, _ := w.copyNode(h, copyHost)
		time.Sleep(3 * time.Second)
		h.crash()
		before, _ := c.disk.logs.LastIndex()
		w.must(c.start())
		time.Sleep(5 * time.Second)
		w.expectCopy(c)
		if after, _ := c.disk.logs.LastIndex(); after != before {
			t.Errorf("the copy has got entries %d to %d", before+1, after)
		}
		w.must(h.start())
		w.calm()
		w.expectRecord(h)
	})
}

// The move can't be recorded, so the old machine is still at the recorded address when it boots.
func TestP9_TheOldMachineDoesNotEvictAMoverThatHasTheWrites(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		h := w.others(w.leader())[0]
		h.crash()
		c, _ := w.copyNode(h, h.name)
		w.late.Store(true)
		w.net.places.move(h.name)
		w.must(h.start())
		index := w.leading().node.Status().Index
		w.expect(reportBound, "the mover gets entries", func() bool { return h.up.Load().node.Status().Index > index+3 })

		w.must(c.start())
		w.expectCopy(c)
		w.late.Store(false)
		w.calm()
		w.expectRecord(h)
	})
}

// The old machine knows nothing of the move, so it looks for its twin at its own address, and finds none.
func TestP9_TheOldMachineOfTheLeaderIsReported(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		h, r := w.others(w.leader())[0], w.newRand()
		h.crash()
		c, _ := w.copyNode(h, h.name)
		w.move(r, []*host{h})
		w.expect(reportBound, "the mover leads", func() bool { return w.transferTo(h) && w.leader() == h })

		w.must(c.start())

		w.expect(reportBound, "the old machine says that it is a copy", func() bool {
			if problem := c.up.Load().node.PeerStatus().Problem; strings.Contains(problem, "a copy of its data runs") {
				t.Errorf("the old machine takes the leader for the copy: %s", problem)
			}
			return strings.Contains(notReady(c), "is a copy")
		})
		w.expectReport(h, "a copy of its data runs")
		if w.leader() != h {
			t.Error("the mover has lost the leadership")
		}
	})
}

// A request from before a move may arrive late. No process answers at its addresses any more.
func TestALateRequestOfTheLeaderItselfIsNoCopy(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		leader := w.leading().node
		own := leader.PeerStatus()

		for _, raftAddr := range []string{string(raftAddress(refusing)), own.RaftAddr} {
			err := leader.Join(t.Context(), &fsmpb.Node{Id: own.ID, Name: own.Name, HttpAddr: refusing + ":80", RaftAddr: raftAddr})

			if problem := leader.PeerStatus().Problem; !errors.Is(err, cluster.ErrUnproven) || problem != "" {
				t.Errorf("%s: got %v and the problem %q, want only a refusal", raftAddr, err, problem)
			}
		}
	})
}

// A node whose entries don't arrive is not recorded at its new address.
func TestP9_AMoverIsRecordedOnlyOnceItHasCaughtUp(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		l := w.leader()
		h := w.others(l)[0]
		h.crash()
		w.commit(t)
		link := w.net.link(l.name, h.name)
		link.dropEntries.Add(1)
		w.net.places.move(h.name)
		w.must(h.start())
		time.Sleep(10 * time.Second)
		nodes := w.statusAt(l).Nodes
		stayed := func(n wire.Node) bool { return n.RaftAddr == string(raftAddress(h.name)) }
		if !slices.ContainsFunc(nodes, stayed) || link.dropped.Load() == 0 {
			t.Errorf("%d messages were dropped, and the records are %+v", link.dropped.Load(), nodes)
		}
		link.dropEntries.Add(-1)
		w.calm()
	})
}

// The leader reaches itself at its address, as it would at localhost, but no follower does.
func TestALeaderThatOnlyReachesItselfGivesWay(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.calm()
		h := w.others(w.leader())[0]
		w.restartAt(h, place{address: h.name, falseHTTP: loopback})
		w.expect(reportBound, h.name+" leads", func() bool { return w.transferTo(h) && w.leader() == h })
		w.expect(reportBound, "another node leads", func() bool { l := w.leader(); return l != nil && l != h })
		w.expectReport(h, "--advertise-http")
	})
}

func TestAClusterFormsWithAFalseAddress(t *testing.T) {
	for _, address := range []string{refusing, silent, loopback, "n2"} {
		t.Run(address, func(t *testing.T) {
			first := func(w *world) { // so that n1 wins an election soon
				w.net.places.set("n1", place{address: "n1", falseHTTP: address})
				for _, l := range w.net.between("n2", "n3") {
					l.cut()
				}
			}
			inQuietWorld(t, Options{Seed: 1}, first, func(t *testing.T, w *world) {
				h := w.hosts[0]
				w.expect(healBound, "n1 leads", func() bool {
					if l := w.leader(); l != nil && l != h {
						l.crash()
						w.must(l.start())
					}
					return w.leader() == h
				})
				w.net.heal()
				w.expect(reportBound, "another node leads", func() bool { l := w.leader(); return l != nil && l != h })
				w.expectReport(h, "--advertise-http")
			})
		})
	}
}

// A follower drops the entries of a deposed leader that were never committed. That makes it no copy.
func TestP9_AFollowerThatDroppedUncommittedEntriesIsNoCopy(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1, Nodes: 5}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		deposed := w.leader()
		follower, majority := w.others(deposed)[0], w.others(deposed)[1:]
		for _, l := range w.across([]*host{deposed, follower}, majority) {
			l.cut()
		}
		node := deposed.up.Load().node
		for i := range 40 {
			go func() {
				_, _ = node.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: fmt.Sprint("lost/", i), Holder: "h", TtlMs: 60_000}, cluster.AcquireOptions{})
			}()
			time.Sleep(3 * time.Millisecond)
		}
		time.Sleep(3 * time.Second)
		acknowledged, _ := follower.disk.logs.LastIndex()

		for _, l := range w.across([]*host{follower}, majority) {
			l.heal()
		}

		for range 1000 {
			time.Sleep(10 * time.Millisecond)
			if why := notReady(follower); strings.Contains(why, "is a copy") {
				t.Fatal(why)
			}
		}
		if last, _ := follower.disk.logs.LastIndex(); last >= acknowledged {
			t.Errorf("the fault did not land: the follower's log ends at %d, and ended at %d before", last, acknowledged)
		}
	})
}

// On many machines the own name resolves to the machine itself, so a clone never reaches its original.
func TestP9_ACloneThatCannotReachItsOriginal(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		h, r := w.others(w.leader())[0], w.newRand()
		c, _ := w.copyNode(h, copyHost)
		w.net.places.set(copyHost, place{copyHost, h.name, h.name})
		for _, l := range w.net.between(c.name, h.name) {
			l.cut()
		}

		w.startCopy(r, h, c)

		w.expectCopy(c)
		w.leaveOnlyCopy(r, h, c)
		w.calm()
	})
}

// A probe of the mover's old address can take seconds, during which the move is recorded and the log grows.
func TestP9_AMoverIsNeverTakenForACopy(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	for seed := range uint64(4) {
		inQuietWorld(t, Options{Seed: seed, Nodes: 5}, nil, func(t *testing.T, w *world) {
			w.commit(t)
			w.calm()
			r := w.newRand()
			for range 3 {
				h := w.others(w.leader())[r.IntN(4)]
				h.crash()
				w.net.places.move(h.name)
				w.must(h.start())

				for range 120 {
					w.commit(t)
					time.Sleep(50 * time.Millisecond)
					if why := notReady(h); strings.Contains(why, "is a copy") {
						t.Fatalf("seed %d: %s: %s", seed, h.name, why)
					}
				}
				w.calm()
			}
		})
	}
}

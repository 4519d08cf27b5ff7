package sim

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// outages measures in calm worlds how long it takes from a fault until one of the hosts that it returns serves.
// SIM_RUNS is the number of worlds.
func outages(t *testing.T, opts Options, within time.Duration, fault func(t *testing.T, w *world, leader *host) (healthy []*host, end func())) (all []time.Duration) {
	for seed := range number(t, "SIM_RUNS", 2) {
		opts.Seed = uint64(seed)
		inCalmWorld(t, opts, func(t *testing.T, w *world, leader *host) {
			time.Sleep(between(w.newRand(), 0, 12*time.Second)) // some leaders have proven themselves
			term, _ := leader.leads()
			began := time.Now()
			healthy, end := fault(t, w, leader)
			defer end()
			w.expect(within, "a healthy node serves", func() bool {
				return slices.ContainsFunc(healthy, func(h *host) bool {
					now, leads := h.leads()
					return leads && now > term && reads(t, h)
				})
			})
			all = append(all, time.Since(began).Round(10*time.Millisecond))
		})
	}
	slices.Sort(all)
	t.Logf("%d outages: median %s, 95 %% within %s, longest %s", len(all), all[len(all)/2], all[len(all)*95/100], all[len(all)-1])
	return all
}

func TestP8_ALeaderWithoutDescriptorsLetsOthersServe(t *testing.T) {
	outages(t, Options{}, 10*time.Second, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		leader.disk.noDescriptor.Store(true)
		return w.others(leader), func() {
			if s := leader.up.Load().node.PeerStatus(); !s.Unfit || !strings.Contains(s.Problem, "too many open files") {
				t.Errorf("unfit: %t, with the problem %q", s.Unfit, s.Problem)
			}
			leader.disk.noDescriptor.Store(false)
			w.expect(5*time.Second, "it is fit again", func() bool { return !leader.up.Load().node.PeerStatus().Unfit })
		}
	})
}

func TestP8_ALeaderThatHasResignedWaitsForSlowVoters(t *testing.T) {
	all := outages(t, Options{RoundTrip: 30 * time.Millisecond}, time.Minute, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		for _, l := range w.across([]*host{leader}, w.others(leader)) {
			l.dropEntries.Add(1)
		}
		return w.others(leader), slowDown(w.others(leader), 120*time.Millisecond)
	})
	if most := all[(len(all)-1)*95/100]; len(all) >= 100 && most > 25*time.Second {
		t.Errorf("95 %% of the outages end within %s, want 25s", most)
	}
}

// The sick nodes have the quicker disks, so they would win most fair elections.
func TestP8_NoSickNodeKeepsWinning(t *testing.T) {
	if testing.Short() {
		t.Skip("long: many worlds")
	}
	const roundTrip = 8 * time.Millisecond
	for name, s := range map[string]sickness{
		"stores nothing":         lacksDescriptors,
		"stores one entry":       sickness(lacksDescriptors).after(time.Millisecond),
		"restarts":               restarts,
		"is heard, and restarts": sickness(restarts).after(2 * roundTrip),
		"hangs":                  hangs,
		"falls silent":           fallsSilent,
		"loses entries":          losesEntries,
	} {
		for size, nodes := range map[string]int{"one of three": 3, "two of five": 5} {
			t.Run(size+" "+name, func(t *testing.T) {
				outages(t, Options{Nodes: nodes, RoundTrip: roundTrip}, time.Minute, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
					hosts := append([]*host{leader}, w.others(leader)...)
					sick, healthy := hosts[:nodes/2], hosts[nodes/2:]
					slowDown(healthy, 60*time.Millisecond)
					cure := infect(s, sick...)
					return healthy, func() {
						// A proven leader may win once more.
						if failures := cure(); failures == 0 || failures > len(sick)+2 {
							t.Errorf("%d sick nodes have failed as leader %d times", len(sick), failures)
						}
					}
				})
			})
		}
	}
}

func TestP8_AWinnerThatServesBrieflyDoesNotWinAgain(t *testing.T) {
	outages(t, Options{}, time.Minute, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		slowDown(w.others(leader), 120*time.Millisecond)
		cure := infect(sickness(restarts).after(time.Second), leader)
		return w.others(leader), func() {
			if failures := cure(); failures == 0 || failures > 3 {
				t.Errorf("it has failed as leader %d times", failures)
			}
		}
	})
}

// Behind a firewall, the node is a candidate that hears of no leader.
func TestARestartedLeaderAbstainsUntilASuccessorHasCommitted(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		problem := func() string {
			w.net.firewall(leader.name).cut()
			defer w.net.firewall(leader.name).heal()
			w.must(leader.start())
			time.Sleep(4 * w.config.Heartbeat)
			return leader.up.Load().node.PeerStatus().Problem
		}
		leader.crash()
		if got := problem(); !strings.Contains(got, "before its restart") {
			t.Errorf("after its restart, it reports %q", got)
		}
		w.awaitCalm()
		if got := problem(); got != "" {
			t.Errorf("after it has followed a successor, it reports %q", got)
		}
	})
}

// The leader is idle, so its log has few entries.
func TestAProvenLeaderDoesNotAbstain(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
			w.calm()
			leader := w.awaitCalm()
			time.Sleep(25*w.config.Election + 10*time.Second)
			kill(t, w, w.others(leader))
			if restarted {
				restarts(leader)
			}
			w.expect(5*time.Second, "it has stepped down", func() bool { return w.leader() == nil })
			time.Sleep(3 * w.config.Heartbeat) // it is a candidate, and the others don't seem idle yet
			if got := leader.up.Load().node.PeerStatus().Problem; got != "" {
				t.Errorf("restarted: %t; it reports %q", restarted, got)
			}
		})
	}
}

// One follower has begun a later term just before the leader won. That is no fault of the leader.
func TestALeaderThatALaterTermDeposesDoesNotAbstain(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		term, _ := leader.leads()
		rival := w.others(leader)[0]
		rival.crash()
		w.must(rival.disk.logs.SetUint64([]byte("CurrentTerm"), term+1))
		w.must(rival.start())
		w.expect(5*time.Second, "it is deposed", func() bool { return w.leader() == nil })
		kill(t, w, w.others(leader))
		time.Sleep(2 * w.config.Heartbeat) // it is a candidate, and the others don't seem idle yet
		if got := leader.up.Load().node.PeerStatus().Problem; got != "" {
			t.Errorf("it reports %q", got)
		}
	})
}

// Both others answer it, but they don't reach each other.
func TestP8_AnAbstentionEndsIfNobodyElseBeginsATerm(t *testing.T) {
	outages(t, Options{}, 5*time.Second, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		for _, h := range w.others(leader) {
			w.net.link(leader.name, h.name).dropEntries.Add(1)
			defer w.net.link(leader.name, h.name).dropEntries.Add(-1)
		}
		for _, l := range w.across(w.others(leader)[:1], w.others(leader)[1:]) {
			l.cut()
		}
		time.Sleep(time.Second) // it alone stores the next tick
		restarts(leader)
		return []*host{leader}, func() {}
	})
}

func TestP8_ANodeThatCannotStoreVotesLetsOthersServe(t *testing.T) {
	outages(t, Options{}, 20*time.Second, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		leader.disk.refusesVotes.Store(true)
		fallsSilent(leader)
		return w.others(leader), func() {}
	})
}

func TestP8_AFailedWinnerThatAloneCanWinGetsItsTurn(t *testing.T) {
	for flush, within := range map[time.Duration]time.Duration{0: 5 * time.Second, 90 * time.Millisecond: 10 * time.Second, 500 * time.Millisecond: time.Minute} {
		t.Run(flush.String(), func(t *testing.T) {
			outages(t, Options{}, within, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
				behind := w.others(leader)[0]
				behind.crash()
				w.commit(t)
				w.others(leader)[1].crash()
				restarts(leader)
				w.must(behind.start())
				return []*host{leader}, slowDown([]*host{behind}, flush)
			})
		})
	}
}

func TestP8_AClusterOfOneNeverAbstains(t *testing.T) {
	outages(t, Options{Nodes: 1}, time.Second, func(t *testing.T, w *world, leader *host) ([]*host, func()) {
		restarts(leader)
		return w.hosts, func() {}
	})
}

// The healthy node lacks an entry, so it can't win.
func TestAHealthyNodeSaysWhyTheOthersDoNotLead(t *testing.T) {
	for why, fault := range map[string]func(*disk){
		"too many open files": func(d *disk) { d.noDescriptor.Store(true) },
		"its disk is full":    func(d *disk) { d.full.Store(true) },
	} {
		inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
			healthy := w.others(leader)[0]
			healthy.crash()
			w.commit(t)
			for _, h := range w.others(healthy) {
				fault(h.disk)
			}
			time.Sleep(10 * time.Second)
			w.must(healthy.start())
			w.expect(5*time.Minute, "it names the others' problem", func() bool {
				got := strings.Join(healthy.up.Load().node.Problems(), "\n")
				return strings.Contains(got, why) && !strings.Contains(got, "Raft address")
			})
		})
	}
}

func hangs(h *host) {
	h.disk.stall()
	defer h.disk.resume()
	whileLeading(h)
}

func losesEntries(h *host) {
	for _, l := range h.w.across([]*host{h}, h.w.others(h)) {
		l.dropEntries.Add(1)
		defer l.dropEntries.Add(-1)
	}
	whileLeading(h)
}

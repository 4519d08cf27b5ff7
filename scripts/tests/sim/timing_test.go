package sim

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/cluster/feed"
	"fencepost/fsm"
)

// inCalmWorld runs a test on ready nodes whose leader keeps writing. They have the default --disk-bound.
func inCalmWorld(t *testing.T, opts Options, run func(t *testing.T, w *world, leader *host)) {
	setUp := func(w *world) {
		w.config.DiskBound = 5 * time.Second
		w.config.SnapshotEntries = 300
	}
	inQuietWorld(t, opts, setUp, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		run(t, w, w.awaitCalm())
	})
}

func (w *world) connectTo(t *testing.T, hosts ...*host) *client.Client {
	var urls []string
	for _, h := range hosts {
		urls = append(urls, "http://"+h.name+":80")
	}
	c, err := client.New(urls, client.WithTransport(&http.Transport{DialContext: w.net.dialer("user")}))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestP9_LateRepliesConfirmNoRead(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		inCalmWorld(t, Options{Seed: 1, Nodes: nodes}, func(t *testing.T, w *world, _ *host) {
			landed := 0
			for trial := 0; trial < 50 && landed < 5; trial++ {
				if delayReplies(w, nil) {
					landed++
				}
				w.calm()
			}
			if landed == 0 {
				t.Error("the fault has not landed")
			}
		})
	}
}

func TestP9_AReadTakesAboutOneRoundTrip(t *testing.T) {
	const roundTrip, callers, each = 100 * time.Millisecond, 16, 20
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		for _, l := range w.across([]*host{leader}, w.others(leader)) {
			l.slow(roundTrip / 2)
		}
		took := make([]time.Duration, callers*each)
		var wg sync.WaitGroup
		for caller := range callers {
			r := w.newRand()
			wg.Go(func() {
				for i := range each {
					time.Sleep(between(r, 0, 4*roundTrip))
					began := time.Now()
					if !reads(t, leader) {
						t.Error("a read has failed")
					}
					took[caller*each+i] = time.Since(began)
				}
			})
		}
		wg.Wait()
		slices.Sort(took)
		least, median := took[0], took[len(took)/2]
		t.Logf("at least %s, and %s in the median", least, median)
		if least < roundTrip || median > roundTrip*13/10 {
			t.Errorf("want 1 to 1.3 round trips of %s", roundTrip)
		}
	})
}

func TestP7_UnevenDisksCostNoLease(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		w.load = &load{w: w, raw: map[string]*http.Transport{}}
		defer w.keepLeases(leader, t.Errorf)()
		leader.disk.slow(600 * time.Millisecond)
		slowDown(w.others(leader), 120*time.Millisecond)
		term, _ := leader.leads()
		time.Sleep(2 * time.Minute)
		if now, leads := leader.leads(); !leads || now != term {
			t.Errorf("term %d has ended", term)
		}
		t.Log("a follower fails, so commits need the slow disk")
		w.others(leader)[0].crash()
		time.Sleep(20 * time.Second)
	})
}

func TestP7_ElectionsSucceedOnSlowDisks(t *testing.T) {
	trials := 10
	if testing.Short() {
		trials = 2
	}
	for _, tt := range []struct {
		slow          int // of the two survivors
		flush, within time.Duration
	}{
		{1, 90 * time.Millisecond, 10 * time.Second},
		{2, 120 * time.Millisecond, time.Minute}, // votes may split several times
		{1, 500 * time.Millisecond, time.Minute},
		{2, 500 * time.Millisecond, 2 * time.Minute},
		{2, time.Second, 5 * time.Minute},
	} {
		t.Run(fmt.Sprint(tt.slow, " at ", tt.flush), func(t *testing.T) {
			for seed := range uint64(number(t, "SIM_RUNS", trials)) {
				inCalmWorld(t, Options{Seed: seed}, func(t *testing.T, w *world, leader *host) {
					slowDown(w.others(leader)[:tt.slow], tt.flush)
					time.Sleep(between(w.newRand(), 0, 2*time.Second))
					began := time.Now()
					[]func() bool{leader.crash, leader.stop}[seed%2]()
					if !w.expectServing(tt.within) {
						return
					}
					t.Log("a leader after", time.Since(began).Round(100*time.Millisecond))

					w.heal()
					w.awaitCalm().crash()
					w.expectServing(5 * time.Second) // the timeouts are short again
				})
			}
		})
	}
}

// leaveBehind cuts a follower off, and returns once it needs a snapshot.
func (w *world) leaveBehind(t *testing.T, leader, follower *host) {
	for _, l := range w.across([]*host{follower}, w.others(follower)) {
		l.cut()
	}
	for range 1000 {
		w.commit(t)
	}
	had, _ := follower.disk.logs.LastIndex()
	w.expect(reportBound, "the leader has cut its log", func() bool {
		first, _ := leader.disk.logs.FirstIndex()
		return first > had+1
	})
}

// The follower answers the question before each snapshot, and the leader's kernel takes the data.
func TestP8_LostSnapshotsDoNotKeepALeaderInOffice(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		behind := w.others(leader)[0]
		behind.crash()
		w.leaveBehind(t, leader, behind)
		term, _ := leader.leads()
		w.net.heal()
		for _, l := range w.across([]*host{leader}, w.others(leader)) {
			l.dropEntries.Add(1)
		}
		w.must(behind.start())
		began := time.Now()

		w.expect(time.Minute, "the leader resigns", func() bool {
			now, leads := leader.leads()
			return !leads || now != term
		})

		if took := time.Since(began); took > 7*time.Second {
			t.Errorf("it has resigned after %s", took)
		}
		w.commit(t)
	})
}

func TestASlowFollowerCatchesUpFromASnapshot(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		slow := w.others(leader)[0]
		w.leaveBehind(t, leader, slow)
		slow.disk.slow(2 * time.Second) // the library's transport in memory waits ten times as long for a snapshot
		w.net.heal()
		time.Sleep(5 * time.Second)
		w.commit(t)
		index := leader.up.Load().node.Status().Index
		w.expect(time.Minute, "it gets the entries after the snapshot", func() bool { return slow.up.Load().node.Status().Index >= index })
	})
}

// Each of these followers goes on answering heartbeats.
func TestP13_AFollowerThatFallsBehindSaysSoAndEndsItsWatches(t *testing.T) {
	for name, fault := range map[string]func(w *world, leader, follower *host){
		"its disk is full":     func(_ *world, _, f *host) { f.disk.full.Store(true) },
		"its entries are lost": func(w *world, l, f *host) { w.net.link(l.name, f.name).dropEntries.Add(1) },
	} {
		t.Run(name, func(t *testing.T) {
			inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
				follower := w.others(leader)[0]
				node := follower.up.Load().node
				lag := func() time.Duration {
					info, _ := node.Read(t.Context(), true, func(*fsm.State) {})
					return info.Lag
				}
				if got := lag(); got > 150*time.Millisecond {
					t.Errorf("a healthy follower has a lag of %s", got)
				}
				granted := w.watchAt(t, follower)

				fault(w, leader, follower)
				grants(t, leader, "holder")
				time.Sleep(10 * time.Second)

				if got := lag(); got < 10*time.Second || got > 11*time.Second {
					t.Errorf("it lacks a grant from 10s ago, and has a lag of %s", got)
				}
				if !granted() {
					t.Error("its watcher has not learnt of the grant")
				}
			})
		})
	}
}

// watchAt watches the lease "db" with a client that knows all nodes, and is connected to one of them.
// The function that it returns ends the watch, and reports whether there was an event.
func (w *world) watchAt(t *testing.T, at *host) (end func() bool) {
	for _, h := range w.others(at) {
		w.net.link("user", h.name).cut()
	}
	c := w.connectTo(t, w.hosts...)
	ctx, cancel := context.WithCancel(t.Context())
	var seen bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for event, err := range c.Watch(ctx, client.Watch{Prefix: "db"}) {
			seen = seen || (err == nil && event.Token != 0)
		}
	})
	w.expect(time.Minute, "the watch is open", func() bool { return at.up.Load().node.Status().Watchers == 1 })
	w.net.heal()
	return func() bool {
		cancel()
		wg.Wait()
		c.Close()
		return seen
	}
}

// Raft draws its timeouts at random, and votes can split, so this judges many crashes together.
func TestP7_ShortJobsAndWatchesOutliveALeadersCrash(t *testing.T) {
	const ttl, crashes = 5 * time.Second, 40
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, _ *host) {
		c := w.connectTo(t, w.hosts...)
		defer c.Close()
		var outages []time.Duration
		stopped, ended := 0, 0
		for i := range crashes {
			leader := w.awaitCalm()
			lease, err := c.Acquire(t.Context(), fmt.Sprint("job-", i), client.TTL(ttl))
			w.must(err)
			watch, err := w.others(leader)[0].up.Load().node.Watch(0, feed.Selection{Kinds: feed.AllButRenewals})
			w.must(err)
			time.Sleep(between(w.newRand(), 0, ttl/3))

			go leader.crash() // returns only once the process has ended

			var outage time.Duration
			least := ttl
			for began := time.Now(); time.Since(began) < ttl; time.Sleep(10 * time.Millisecond) {
				least = min(least, time.Until(lease.Deadline()))
				if w.leader() == nil {
					outage = time.Since(began)
				}
			}
			outages = append(outages, outage)
			if least < ttl/5 { // when `fencepost lock` stops its job
				stopped++
			}
			if _, err := watch.Next(t.Context(), time.Millisecond); err != nil {
				ended++
			}
			watch.Close()
			_ = lease.Release(t.Context()) // a loss is counted above
			w.must(leader.start())
		}
		slices.Sort(outages)
		median := outages[crashes/2]
		t.Logf("%d crashes: the median outage is %s; %d jobs were stopped, and %d watches ended", crashes, median, stopped, ended)
		if median > 1200*time.Millisecond || stopped > crashes/20 || ended > crashes/20 {
			t.Error("want at most 1.2s, and hardly any")
		}
	})
}

func TestALeaderBehindAFirewallDoesNotWinAgainAgainstSlowDisks(t *testing.T) {
	for flush, within := range map[time.Duration]time.Duration{90 * time.Millisecond: 30 * time.Second, 300 * time.Millisecond: 2 * time.Minute} {
		for seed := range uint64(3) {
			inCalmWorld(t, Options{Seed: seed}, func(t *testing.T, w *world, leader *host) {
				slowDown(w.others(leader), flush)
				w.net.firewall(leader.name).cut()
				w.expect(within, "another node leads", func() bool { return slices.Contains(w.others(leader), w.leader()) })
			})
		}
	}
}

// A leader neither promotes nor hands over to a member that it takes for dead.
func TestP9_AHeartbeatLostInAnEarlierTermMarksNobodyAsDead(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		missed, interim := w.others(leader)[0], w.others(leader)[1]
		transfer := func(from, to *host) {
			t.Helper()
			if _, err := from.up.Load().node.Transfer(t.Context(), to.name); err != nil {
				t.Fatalf("transfer from %s to %s: %v", from.name, to.name, err)
			}
		}
		began := time.Now()
		link := w.net.link(leader.name, missed.name)
		link.dropRaft.Add(1)
		time.Sleep(w.config.Heartbeat / 4) // longer than the pause between two heartbeats
		link.dropRaft.Add(-1)
		transfer(leader, interim)
		transfer(interim, leader)
		if link.dropped.Load() == 0 || time.Since(began) >= rpcBound {
			t.Fatal("the fault has not landed: no heartbeat times out in the later term")
		}
		time.Sleep(3 * rpcBound)
		transfer(leader, missed)
	})
}

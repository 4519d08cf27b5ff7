package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
	"fencepost/fsm"
)

const (
	// handOverBound is how long a leader may go on leading whose flushes take longer than handOverFlush.
	handOverBound, handOverFlush = 16 * time.Second, 500 * time.Millisecond
	// mostUnevenFlush is slow enough that an election needs longer timeouts, and unevenElectionBound how long it may take.
	mostUnevenFlush, unevenElectionBound = 200 * time.Millisecond, time.Minute
	// slowSpell is long enough for a disk to count as slow.
	slowSpell = 9 * time.Second
	// leastSlowFlush and mostSharedFlush bound the flushes of a slow disk that commits may have to
	// wait for. An expiry then takes up to four flushes, and has to be punctual.
	leastSlowFlush, mostSharedFlush = 100 * time.Millisecond, 490 * time.Millisecond

	// A job is stopped by `fencepost lock` when its lease of jobTTL has less than jobMargin left.
	jobTTL, jobMargin = 10 * time.Second, 2 * time.Second
	// The short lease is renewed at a fixed rate, without waiting for answers.
	shortTTL, shortRenewal = 3500 * time.Millisecond, 250 * time.Millisecond
)

// slowDisksTrial is the name under which trySlowDisks is counted.
const slowDisksTrial = "lasting slow disks, without other faults"

// slowSet says whose disks are slow.
type slowSet int

const (
	slowLeader slowSet = iota
	slowFollower
	slowMinority // the leader, and as many followers as leaves a majority of quick disks
	slowMajority // the leader, and one follower more than that
	slowAll
	slowSets // how many there are
)

func (s slowSet) hosts(w *world, r *rand.Rand, leader *host) []*host {
	all := append([]*host{leader}, shuffled(r, w.others(leader))...)
	switch s {
	case slowLeader:
		return all[:1]
	case slowFollower:
		return all[1:2]
	case slowMinority:
		return all[:len(all)/2]
	case slowMajority:
		return all[:len(all)/2+1]
	}
	return all
}

// slowDown makes each flush of the hosts take so long, until heal is called.
func slowDown(hosts []*host, flush time.Duration) (heal func()) {
	for _, h := range hosts {
		h.disk.slow(flush)
	}
	return func() {
		for _, h := range hosts {
			h.disk.slow(0)
		}
	}
}

// lastingSlowDisks lets queued writes meet other faults.
func lastingSlowDisks(w *world, r *rand.Rand) bool {
	leader := w.leader()
	if leader == nil {
		return false
	}
	hosts := slowSet(r.IntN(int(slowSets))).hosts(w, r, leader)
	defer slowDown(hosts, between(r, leastSlowFlush, mostSharedFlush))()
	time.Sleep(between(r, slowSpell*2/3, slowSpell))
	return true
}

// trySlowDisks makes disks slow while nothing else is wrong, so that it can demand more than
// safety. Holders keep their leases. A very slow leader hands over once if a majority is quick, and
// otherwise leadership stays. It returns false if the cluster did not calm down before.
func (w *world) trySlowDisks(r *rand.Rand) bool {
	leader := w.awaitCalm()
	if leader == nil {
		return false
	}
	slow := slowSet(r.IntN(int(slowSets))).hosts(w, r, leader)
	quickMajority := len(slow) <= len(w.hosts)/2
	flush := between(r, leastSlowFlush, mostSharedFlush)
	if quickMajority && r.IntN(2) == 0 {
		flush = between(r, handOverFlush+10*time.Millisecond, w.config.DiskBound*9/10/settingFlushes) // a hand-over stores a term
	}
	fail := func(format string, args ...any) {
		w.wrong.add(fmt.Sprintf("%d disks took %s a flush, first %s, and %s led: ", len(slow), flush, slow[0].name, leader.name) + fmt.Sprintf(format, args...))
	}
	defer w.keepLeases(leader, fail)()
	defer slowDown(slow, flush)()

	stays, spell := leader, slowSpell
	if flush > handOverFlush && slow[0] == leader {
		stays, spell = w.awaitOtherLeader(leader), slowSpell/3
		if stays == nil || slices.Contains(slow, stays) {
			fail("no node with a quick disk led within %s", handOverBound)
			return true
		}
	}
	term, _ := stays.leads()
	time.Sleep(spell)
	if now, leads := stays.leads(); !leads || now != term {
		fail("leadership wandered: %s lost term %d", stays.name, term)
	}
	return true
}

// awaitCalm returns the leader once all nodes have been ready under it for two seconds; nil: they were not.
func (w *world) awaitCalm() *host {
	unready := func(h *host) bool {
		p := h.up.Load()
		return p == nil || h.absent.Load() || !h.disk.sound() || p.node.Ready() != nil
	}
	var term uint64
	var since time.Time
	for began := time.Now(); time.Since(began) < healBound; time.Sleep(100 * time.Millisecond) {
		leader := w.leader()
		if leader == nil || slices.ContainsFunc(w.hosts, unready) {
			term = 0
			continue
		}
		if now, _ := leader.leads(); now != term {
			term, since = now, time.Now()
		}
		if time.Since(since) >= 2*time.Second {
			return leader
		}
	}
	return nil
}

func (w *world) awaitOtherLeader(than *host) *host {
	for began := time.Now(); time.Since(began) < handOverBound; time.Sleep(livenessLook) {
		if now := w.leader(); now != nil && now != than {
			return now
		}
	}
	return nil
}

// crashOnUnevenDisks gives each disk another speed until the survivors of a crash have a leader.
func crashOnUnevenDisks(w *world, r *rand.Rand) bool {
	leader := w.leader()
	if leader == nil {
		return false
	}
	for _, h := range w.hosts {
		defer slowDown([]*host{h}, between(r, 0, mostUnevenFlush))()
	}
	time.Sleep(between(r, 0, time.Second))
	landed := w.crash(leader, between(r, time.Second, 5*time.Second))
	w.expectServing(unevenElectionBound)
	return landed
}

// expectServing waits until a leader answers a linearizable read.
func (w *world) expectServing(bound time.Duration) bool {
	return w.expect(bound, "a leader serves", func() bool {
		p := w.leading()
		if p == nil {
			return false
		}
		_, err := p.node.Read(context.Background(), false, func(*fsm.State) {})
		return err == nil
	})
}

// keepLeases holds two leases until stop is called, and reports it if either is endangered.
// Its client asks the leader first.
func (w *world) keepLeases(leader *host, fail func(string, ...any)) (stop func()) {
	urls := []string{"http://" + leader.name + ":80"}
	for _, h := range w.others(leader) {
		urls = append(urls, "http://"+h.name+":80")
	}
	c, err := client.New(urls, client.WithTransport(w.rec.Transport("keeper", w.load.transport("keeper"))))
	w.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	stop = func() {
		cancel()
		wg.Wait()
		c.Close()
	}

	if job, err := c.Acquire(ctx, "kept/job", client.TTL(jobTTL), client.Wait(0)); err == nil {
		wg.Go(func() { watchJob(ctx, job, fail) })
	} else {
		fail("acquiring the job's lease: %v", err)
	}
	if short, err := c.Grant(ctx, "kept/short", client.TTL(shortTTL), client.Wait(0)); err == nil {
		wg.Go(func() { renewSteadily(ctx, c, short, fail) })
	} else {
		fail("acquiring the short lease: %v", err)
	}
	return stop
}

func watchJob(ctx context.Context, job *client.Lease, fail func(string, ...any)) {
	for ; ctx.Err() == nil; rest(ctx, livenessLook) {
		if left := time.Until(job.Deadline()); left < jobMargin || job.Err() != nil {
			fail("P7: a job's lease of %s had %s left (%v)", jobTTL, left, job.Err())
			return
		}
	}
}

func renewSteadily(ctx context.Context, c *client.Client, g *client.Grant, fail func(string, ...any)) {
	var wg sync.WaitGroup
	var lost atomic.Bool
	var renewed atomic.Int64
	for ; ctx.Err() == nil && !lost.Load(); rest(ctx, shortRenewal) {
		wg.Go(func() {
			_, err := c.Renew(ctx, g.Name, g.Token, 0)
			if err == nil {
				renewed.Add(1)
			}
			if errors.Is(err, client.ErrLost) {
				lost.Store(true)
			}
		})
	}
	wg.Wait()
	if lost.Load() || renewed.Load() == 0 {
		fail("P7: a lease of %s, renewed every %s, was lost after %d renewals", shortTTL, shortRenewal, renewed.Load())
	}
}

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/check"
)

const (
	// retention is for how long P6 and P11 promise to remember. It is not taken from the code under test.
	retention = 10 * time.Minute
	// longLasts is how long a long world has faults, on the cluster's clock.
	longLasts = 30 * time.Minute
	// longBound ends a world whose clock or situations are stuck.
	longBound = 3 * longLasts
	// lightPause is the longest pause of a client between two steps, and faultPause that between two faults.
	lightPause, faultPause = 30 * time.Second, 20 * time.Second
	// outlivesWorld is the TTL of a lease that never expires.
	outlivesWorld = 2 * longBound
)

// A longRun is what a long world has beyond the others: scripted situations, in which the cluster
// forgets something. They happen among the random faults.
type longRun struct {
	w    *world
	r    *rand.Rand
	log  appliedLog
	busy atomic.Bool // the load has its usual pace

	c       *client.Client // of the scripts
	ctx     context.Context
	end     context.CancelFunc
	scripts sync.WaitGroup
	running atomic.Int32 // scripts that end by themselves

	acts     []act    // in the order of their times
	expected []string // situations that must land
	restores bool     // may happen once the situations are over
	held     *heldLease
}

// An act has the cluster to itself, between two random faults.
type act struct {
	at time.Duration // on the cluster's clock, at the earliest
	do func()
}

func newLongRun(w *world) *longRun {
	l := &longRun{w: w, r: w.newRand()}
	l.log.keys = make(map[string]bool)
	l.ctx, l.end = context.WithCancel(context.Background())
	l.restores = w.restores
	w.restores = false // a restore ends the tokens that the situations are about
	return l
}

// plan chooses the situations. A lease that is held throughout keeps the cluster from forgetting
// deleted keys, so it can't share a world with the situations that wait for that.
func (l *longRun) plan() {
	l.expected = []string{wakesBefore, wakesAfter, writeRetriedBefore, writeRetriedAfter, acquireRetriedBefore, acquireRetriedAfter}
	var last act
	if l.w.opts.Seed%2 == 0 {
		l.expected = append(l.expected, keyCreatedAgain, failoverInCleanUp, restartInCleanUp)
		cleanUp := &cleanUp{l: l}
		l.acts = []act{{0, l.deleteOverOlderHolder}, {0, cleanUp.holdFloor}}
		last = act{between(l.r, 12*time.Minute, 18*time.Minute), cleanUp.interrupt}
	} else {
		l.expected = append(l.expected, heldKeepsRecords, returnsBySnapshot)
		l.restores = false
		l.acts = []act{{0, l.holdThroughout}}
		last = act{between(l.r, 8*time.Minute, 18*time.Minute), l.keepNodeAway}
	}
	// A fault may keep one round's client from the cluster at the decisive moment. The others make up for it.
	for round := range 4 {
		l.acts = append(l.acts, act{time.Duration(round) * 2 * time.Minute, func() { l.startRound(round) }})
	}
	l.acts = append(l.acts, last)
}

// turns yields for each random fault, and does the acts in between. It ends early after a finding.
func (l *longRun) turns(yield func(int) bool) {
	w := l.w
	var err error
	l.c, err = client.New(w.load.urls, client.WithTransport(w.rec.Transport("script", w.load.transport("script"))))
	w.must(err)
	l.plan()
	deadline := time.Now().Add(longBound)
	for turn := 0; !w.wrong.any(); turn++ {
		l.doActs()
		over := len(l.acts) == 0 && l.running.Load() == 0
		w.restores = l.restores && over
		if over && l.log.clock() >= longLasts || !yield(turn) {
			break
		}
		time.Sleep(between(l.r, 0, faultPause))
		if time.Now().After(deadline) {
			l.fail("after %s, the cluster's clock is at %s, and %d scripts still run", longBound, l.log.clock(), l.running.Load())
		}
	}
	l.busy.Store(true) // the checks at the end need it
	time.Sleep(lightPause)
}

func (l *longRun) doActs() {
	for len(l.acts) > 0 && l.acts[0].at <= l.log.clock() && !l.w.wrong.any() {
		if l.w.awaitCalm() == nil {
			l.fail("the cluster did not calm down within %s of a fault", healBound)
			return
		}
		l.acts[0].do()
		l.acts = l.acts[1:]
	}
}

// start runs a script beside the random faults. The world lasts until it has ended.
func (l *longRun) start(script func()) {
	l.running.Add(1)
	l.scripts.Go(func() {
		defer l.running.Add(-1)
		script()
	})
}

func (l *longRun) fail(format string, args ...any) {
	if l.ctx.Err() == nil {
		l.w.wrong.add(fmt.Sprintf(format, args...))
	}
}

// insist repeats a call under one idempotency key until it has an outcome. It reports whether that is a success.
func (l *longRun) insist(key string, call func(context.Context) error) bool {
	ctx := client.WithIdempotencyKey(l.ctx, key)
	err := call(ctx)
	for !decided(err) && l.ctx.Err() == nil {
		rest(ctx, time.Second)
		err = call(ctx)
	}
	if err != nil {
		l.fail("the script's request %s: %v", key, err)
	}
	return err == nil
}

// grant returns the token of a lease that nobody else asks for; 0: the world has failed.
func (l *longRun) grant(name string, ttl time.Duration) (token uint64) {
	l.insist("grant-"+name, func(ctx context.Context) error {
		g, err := l.c.Grant(ctx, name, client.TTL(ttl))
		if err == nil {
			token = g.Token
		}
		return err
	})
	return token
}

// awaitClock reports whether the cluster's clock has reached a time before the scripts were ended.
func (l *longRun) awaitClock(at time.Duration) bool {
	for l.ctx.Err() == nil && l.log.clock() < at {
		rest(l.ctx, max(100*time.Millisecond, (at-l.log.clock())/2))
	}
	return l.ctx.Err() == nil
}

// finish ends the scripts, lets the idle cluster forget, and judges what is left.
func (l *longRun) finish() []*check.Verdict {
	l.end()
	l.scripts.Wait()
	l.c.Close()
	if l.w.wrong.any() {
		return nil // the world was cut short
	}
	situations := &check.Verdict{Name: "each scripted situation lands"}
	landed := l.w.effects.all()
	var counts []check.Counted
	for _, name := range l.expected {
		counts = append(counts, check.Counted{What: "cases of '" + name + "'", N: landed[name]})
	}
	situations.CountEach(counts)
	return []*check.Verdict{situations, l.leftovers()}
}

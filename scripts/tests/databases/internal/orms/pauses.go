package orms

import (
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/fenceposttest"
	"fencepost/scripts/testkit/poll"
)

const (
	workers   = 3
	crewLease = "payroll"
)

// A moment is where in its loop a fault hits the holder.
type moment string

const (
	betweenTransactions moment = "between transactions"
	inTransaction       moment = "in a transaction"
	beforeCommit        moment = "before a commit"
	beforeAutoCommit    moment = "before an auto-commit"
	anyMoment           moment = "at any moment"
)

var moments = []moment{betweenTransactions, inTransaction, beforeCommit, beforeAutoCommit, anyMoment}

// A crew is worker processes that compete for one lease, and write while they hold it.
// A paused holder is replaced without being told, so only the database can stop it.
type crew struct {
	*callbacks
	t      *testing.T
	random *rand.Rand
	node   *fenceposttest.Server
	db     *database
	start  func(*worker) // starts its process and job
	trap   atomic.Pointer[trap]
	late   int // rows that a former holder committed after its successor's first
}

type worker struct {
	*runner
	ended   atomic.Int64 // scopes
	unaware atomic.Int64 // scopes that ended while the client took the lease for held
}

// A trap holds the next worker that comes to a moment.
type trap struct {
	at     moment
	caught chan *worker
	open   chan struct{}
}

// Pauses pauses the holder and kills the holder, each that many times. No write of an older token may follow one of a newer.
func Pauses(t *testing.T, tools *Tools, server *Server, a Adapter, faults int, seed uint64) {
	t.Log("seed", seed)
	c := newCrew(t, tools, server, a, seed, func(s step) step { return s })
	for _, i := range c.random.Perm(2 * faults) {
		at := moments[i/2%len(moments)]
		if i%2 == 0 {
			c.pause(at)
		} else {
			c.kill(at)
		}
		if c.late > 0 {
			t.Fatalf("after a pause %s, the former holder committed %d rows", at, c.late)
		}
	}

	c.catch(betweenTransactions) // so that the table stands still
	if n := c.db.backwards(t); n > 0 {
		t.Errorf("%d rows have an older token than a row before them", n)
	}
	const count = "SELECT count(*) FROM entries WHERE label = '%s'"
	first, second := c.db.number(t, count, "first"), c.db.number(t, count, "second")
	if first != second {
		t.Errorf("transactions were torn: %d first rows, and %d second ones", first, second)
	}
	holders := c.db.number(t, "SELECT count(DISTINCT token) FROM entries")
	if holders != 2*faults+1 {
		t.Errorf("%d tokens have written, want one more than the %d faults", holders, 2*faults)
	}
	t.Logf("%d pauses, %d kills, %d holders, %d transactions", faults, faults, holders, first)
}

// PausesWithoutTheLine is the control of Pauses: both of its checks must catch a job that is not fenced.
func PausesWithoutTheLine(t *testing.T, tools *Tools, server *Server, a Adapter) {
	c := newCrew(t, tools, server, a, 0, withoutTheLine)
	c.pause(betweenTransactions)
	if n := c.db.backwards(t); c.late == 0 || n == 0 {
		t.Errorf("%d rows came late, and %d are out of order; want some of both", c.late, n)
	}
}

func newCrew(t *testing.T, tools *Tools, server *Server, a Adapter, seed uint64, edit func(step) step) *crew {
	c := &crew{
		callbacks: newCallbacks(t),
		t:         t,
		random:    rand.New(rand.NewPCG(seed, 0)),
		node:      tools.StartNode(t),
		db:        server.newDatabase(t, tools, hasty),
	}
	c.start = func(w *worker) {
		w.runner = startRunner(t, tools, a, c.node)
		w.send(t, c.db.job(2, edit(c.job(w))))
	}
	for range workers {
		c.start(new(worker))
	}
	poll.Eventually(t, "a worker has written", func() bool { return c.newestToken() > 0 })
	return c
}

func (c *crew) job(w *worker) step {
	const forever = math.MaxInt32
	work := repeat(forever,
		c.reach(w, betweenTransactions),
		transaction(write("first"), c.reach(w, inTransaction), write("second"), c.reach(w, beforeCommit)),
		c.reach(w, beforeAutoCommit),
		write("alone"))
	unaware := try("check", check(), c.concurrently(func() { w.unaware.Add(1) }))
	return repeat(forever,
		try("lease", lease(crewLease, try("scope", fenced(work)), unaware)),
		c.concurrently(func() { w.ended.Add(1) }))
}

// reach is a step at which a trap can hold the worker.
func (c *crew) reach(w *worker, at moment) step {
	return c.concurrently(func() {
		trap := c.trap.Load()
		if trap == nil || trap.at != at || !c.trap.CompareAndSwap(trap, nil) {
			return
		}
		trap.caught <- w
		select {
		case <-trap.open:
		case <-c.ctx.Done():
		}
	})
}

// catch returns the holder once it is at that moment, and a function that lets it go on.
// For anyMoment, it is running.
func (c *crew) catch(at moment) (holder *worker, release func()) {
	if at == anyMoment {
		holder, release = c.catch(betweenTransactions)
		release()
		time.Sleep(time.Duration(c.random.Int64N(int64(20 * time.Millisecond))))
		return holder, func() {}
	}
	trap := &trap{at: at, caught: make(chan *worker, 1), open: make(chan struct{})}
	c.trap.Store(trap)
	select {
	case holder = <-trap.caught:
	case <-time.After(patience):
		c.t.Fatalf("no holder was seen %s for %s", at, patience)
	}
	return holder, func() { close(trap.open) }
}

// pause stops the holder until a successor has written, and then waits until it is refused or has written again.
func (c *crew) pause(at moment) {
	holder, release := c.catch(at)
	c.must(holder.Pause(c.t.Context()))
	release()
	ended, unaware := holder.ended.Load(), holder.unaware.Load()
	between := c.node.Replace(crewLease)
	c.must(between.Release(c.t.Context())) // to a worker that waits
	c.awaitTokenAbove(between.Token())

	formerRows := func() int { return c.db.number(c.t, "SELECT count(*) FROM entries WHERE token < %d", between.Token()) }
	before := formerRows()
	c.must(holder.Resume())
	poll.Eventually(c.t, "the former holder has stopped or written", func() bool {
		if !holder.Running() {
			c.t.Fatalf("after a pause %s, the worker crashed:\n%s", at, holder.LogTail())
		}
		stopped := holder.ended.Load() > ended
		c.late = formerRows() - before
		return stopped || c.late > 0
	})
	if holder.unaware.Load() > unaware {
		c.t.Errorf("after a pause %s, the job failed, but its lease did not end", at)
	}
}

func (c *crew) kill(at moment) {
	holder, release := c.catch(at)
	if !holder.Running() {
		c.t.Fatalf("the holder has crashed:\n%s", holder.LogTail())
	}
	c.must(holder.Kill())
	release()
	between := c.node.Replace(crewLease) // in place of waiting for the TTL
	c.must(between.Release(c.t.Context()))
	c.start(new(worker))
	c.awaitTokenAbove(between.Token())
}

func (c *crew) awaitTokenAbove(token uint64) {
	poll.Eventually(c.t, "a successor has written", func() bool { return c.newestToken() > token })
}

func (c *crew) newestToken() uint64 {
	return uint64(c.db.number(c.t, "SELECT coalesce(max(token), 0) FROM entries"))
}

// backwards counts the rows that have an older token than a row before them.
func (db *database) backwards(t testing.TB) int {
	return db.number(t, "SELECT count(*) FROM (SELECT token, max(token) OVER (ORDER BY id) AS newest FROM entries) e WHERE token < newest")
}

func (c *crew) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/storage"
)

const (
	// slowerFactor is how many times slower than its followers a leader must be to hand over. Their
	// time includes the network, so the next leader's disk is at least so many times faster, and
	// leadership cannot go round in a circle.
	slowerFactor = 4
	// upToDateWithin is how recently a follower must have had the whole log to count as quick.
	upToDateWithin = time.Second
	// slowYieldRetry is the first pause after a hand-over that failed. It doubles up to yieldRetryMax.
	slowYieldRetry = 2 * time.Second
)

// slowDisk logs when this node's disk is slow, and hands leadership to a node with a faster one.
// It judges followers by how long they take to acknowledge entries, so they need not report anything.
type slowDisk struct {
	cfg       *Config
	self      string // Raft id
	transfers *transfers
	tick      func(context.Context) error // commits an empty entry

	logged      bool           // the log says that the disk is slow
	slowerSince time.Time      // since when this leader is slower than its followers; zero: it is not
	tried       map[string]int // failed hand-overs since then, by successor
	pause       time.Duration  // after the last of them
	nextAttempt time.Time
}

func (d *slowDisk) watch(ctx context.Context, mb *member) {
	for await.Sleep(ctx, diskLook) {
		flushes := mb.store.Flushes()
		d.logChange(flushes.Slow)
		d.checkLeader(ctx, mb, flushes)
	}
}

func (d *slowDisk) logChange(slow time.Duration) {
	switch {
	case slow > 0 && !d.logged:
		d.cfg.Logger.Warn("this node's disk is slow: look for other load on it, or replace it", "flush", slow.Round(time.Millisecond))
	case slow == 0 && d.logged:
		d.cfg.Logger.Info("this node's disk is no longer slow")
	}
	d.logged = slow > 0
}

// slowDiskProblem is what the status says of this node's disk; "": it is not slow.
func slowDiskProblem(mb *member) string {
	if mb == nil {
		return ""
	}
	slow := mb.store.Flushes().Slow
	if slow == 0 {
		return ""
	}
	return fmt.Sprintf("its disk is slow: a flush takes %s. Look for other load on the disk, or replace it", slow.Round(time.Millisecond))
}

// checkLeader hands leadership over if the other voters can elect a leader and commit without this
// node, and are much faster. With fewer of them, every leader would wait for a slow disk.
func (d *slowDisk) checkLeader(ctx context.Context, mb *member, flushes storage.Flushes) {
	var quick []string
	if mb.raft.State() == raft.Leader && flushes.Latest >= storage.SlowFlush {
		quick = mb.majorityWithout(d.self, func(id raft.ServerID) bool {
			took, known := mb.transport.AppendTime(id)
			return known && took <= flushes.Latest/slowerFactor && mb.transport.IsUpToDate(string(id), upToDateWithin)
		})
	}
	if quick == nil {
		d.slowerSince = time.Time{}
		return
	}
	if d.slowerSince.IsZero() {
		d.slowerSince = time.Now()
		d.tried = map[string]int{}
	}
	// When all disks recover together, this one may be the last to show it. So only a flush counts
	// that began when the followers were quick already.
	if flushes.Slow == 0 || !flushes.LatestBegan.After(d.slowerSince) {
		d.probe(ctx)
		return
	}
	if time.Now().Before(d.nextAttempt) {
		return
	}
	if d.handOver(ctx, mb, quick, flushes.Slow) {
		d.pause = 0
		return
	}
	d.pause = min(max(2*d.pause, slowYieldRetry), yieldRetryMax)
	d.nextAttempt = time.Now().Add(d.pause)
}

// probe gives the disk something to flush: an idle cluster writes only every ten seconds.
func (d *slowDisk) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, diskLook)
	defer cancel()
	_ = d.tick(ctx) // the next look repeats it
}

// handOver does not wait until this node knows the next leader: that takes it several flushes.
func (d *slowDisk) handOver(ctx context.Context, mb *member, quick []string, flush time.Duration) bool {
	to, ok := d.transfers.successorAmong(ctx, mb, d.tried, func(m Member) bool { return slices.Contains(quick, m.ID) })
	if !ok {
		return false
	}
	d.tried[to.ID]++
	d.cfg.Logger.Warn("this node gives leadership away", "why", "its disk is much slower than its followers'", "flush", flush.Round(time.Millisecond))
	if err := d.transfers.stepDownFor(ctx, mb, to); err != nil {
		d.cfg.Logger.Warn("the other node has not taken over", "name", to.Name, "error", err)
		return false
	}
	return true
}

// majorityWithout returns the ids of the voters other than self for which counts is true, or nil
// if they are not a majority of all voters.
func (m *member) majorityWithout(self string, counts func(raft.ServerID) bool) []string {
	var ids []string
	voters := 0
	for _, s := range m.configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) != self && counts(s.ID) {
			ids = append(ids, string(s.ID))
		}
	}
	if len(ids) <= voters/2 {
		return nil
	}
	return ids
}

// storedByFollowers says that a majority without this leader has stored an entry of its term.
func (n *Node) storedByFollowers(index, term uint64) bool {
	mb := n.life.member.Load()
	if mb == nil {
		return false
	}
	stored := func(id raft.ServerID) bool { return mb.transport.Matched(id, term) >= index }
	return mb.majorityWithout(n.identity.get().ID, stored) != nil
}

func (n *Node) newSlowDisk() *slowDisk {
	tick := func(ctx context.Context) error { return n.proposer.submit(ctx, n.machine.Tick()) }
	return &slowDisk{cfg: &n.cfg, self: n.identity.get().ID, transfers: n.transfers, tick: tick}
}

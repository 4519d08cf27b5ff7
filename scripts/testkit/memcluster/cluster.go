// Package memcluster is a cluster in memory, for tests: the real state machine without
// Raft. Entries are committed at once. Any number of nodes serve the one state.
package memcluster

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/cluster/mirror"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Cluster is the state, and what its nodes have in common. Its exported fields may be
// set before it is used.
type Cluster struct {
	ID   string // "c1"
	Feed *feed.Feed
	// Clock is the cluster clock in milliseconds, and the test commits each Advance itself.
	// Nil: the clock follows the time of the process, which in a synctest bubble is fake,
	// and leases end when they are due.
	Clock func() uint64
	// Log is told of each entry, under a lock. One without a command is Raft's own.
	Log func(index uint64, c *fsmpb.Command)

	began   time.Time
	mirrors *mirror.Source

	mu      sync.Mutex // guards what follows
	state   *fsm.State
	decided map[string]cluster.Reply[*fsmpb.Outcome] // of requests that waited
	changed chan struct{}                            // closed at each entry
	due     *time.Timer                              // of the next Advance
	closed  bool
	leader  string
}

// New makes a cluster without nodes. The caller must Close it.
func New() *Cluster {
	c := &Cluster{
		ID: "c1", began: time.Now(), Feed: feed.New(1<<18, 10_000), state: fsm.New(),
		decided: make(map[string]cluster.Reply[*fsmpb.Outcome]), changed: make(chan struct{}),
	}
	c.mirrors = mirror.NewSource(lockedState{c}, mirror.PieceItems)
	return c
}

// lockedState is the cluster's state for its mirrors.
type lockedState struct{ c *Cluster }

func (l lockedState) View(visit func(*fsm.State))          { l.c.See(visit) }
func (l lockedState) ViewExclusive(visit func(*fsm.State)) { l.c.See(visit) }

// Close stops the clock.
func (c *Cluster) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.due != nil {
		c.due.Stop()
	}
}

// Node adds a node. All can answer everything, and name the first one as the leader.
func (c *Cluster) Node(name string) *Node {
	c.Apply(&fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{
		ClusterId: c.ID, Node: &fsmpb.Node{Name: name, Id: name + "-id", HttpAddr: name, RaftAddr: name + ":2", Voter: true},
	}}})
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leader == "" {
		c.leader = name
	}
	return &Node{c, name}
}

// See runs a function on the state, under a lock.
func (c *Cluster) See(see func(*fsm.State)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	see(c.state)
}

// Held is how many leases are live, and waiters how many wait.
func (c *Cluster) Held() (held, waiters int) {
	c.Advance()
	c.See(func(s *fsm.State) {
		page, _ := s.Leases("", "", 1<<20)
		for _, l := range page {
			held += len(l.Holders)
		}
		s.AllWaiters(func(*fsm.Waiter) bool { waiters++; return true })
	})
	return held, waiters
}

// Apply commits an entry, and those that end what is due.
func (c *Cluster) Apply(cmd *fsmpb.Command) cluster.Reply[*fsmpb.Outcome] {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
	r := c.commit(cmd)
	c.advance()
	return r
}

// Advance ends what is due.
func (c *Cluster) Advance() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
}

// advance needs the mutex, and so do those below.
func (c *Cluster) advance() {
	if c.closed || c.Clock != nil {
		return
	}
	next, ok := c.state.NextExpiryMS()
	for c.state.GrantableCount() > 0 || ok && next <= c.now() {
		c.commit(&fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
		next, ok = c.state.NextExpiryMS()
	}
	if c.due != nil {
		c.due.Stop()
	}
	if ok {
		c.due = time.AfterFunc(time.Until(c.began.Add(time.Duration(next)*time.Millisecond)), c.Advance)
	}
}

func (c *Cluster) now() uint64 {
	if c.Clock != nil {
		return c.Clock()
	}
	return uint64(time.Since(c.began).Milliseconds())
}

func (c *Cluster) commit(cmd *fsmpb.Command) cluster.Reply[*fsmpb.Outcome] {
	index := c.state.Index() + 1
	cmd.NowMs, cmd.Term, cmd.OpenLanes = c.now(), 1, fsm.NamesLane(cmd)
	var logged *fsmpb.Command
	if c.Log != nil {
		if index%50 == 3 {
			c.Log(index, nil)
			index++
		}
		logged = proto.CloneOf(cmd)
	}
	o, events, err := c.state.Apply(index, 1, cmd)
	if err != nil {
		panic(err) // a bug of ours: what cannot be applied stops a node
	}
	index = c.state.Index() // a restore jumps
	if c.Log != nil {
		c.Log(index, logged)
	}
	for _, e := range events {
		if d := e.Decided; d != nil {
			c.decided[d.RequestKey] = cluster.Reply[*fsmpb.Outcome]{Outcome: d.Outcome, Index: index}
		}
	}
	close(c.changed)
	c.changed = make(chan struct{})
	c.Feed.Append(index, time.Now(), events)
	c.Feed.Announce()
	return cluster.Reply[*fsmpb.Outcome]{Outcome: o, Index: index}
}

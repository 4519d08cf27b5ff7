package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// A cell of the grid is one situation in which a leader has a fault.
type cell struct {
	roundTrip time.Duration
	layout    layout
	fault     leaderFault
	disks     followerDisks
	link      deadLink
}

func (c cell) String() string {
	return fmt.Sprintf("%s/%s/%s/%s/%s", c.roundTrip, c.layout.name, c.fault.name, c.disks.name, c.link.name)
}

// A layout says how many nodes are sick, and how many are down. The leader is one of the sick.
type layout struct {
	name              string
	nodes, sick, down int
}

// needsLeader reports whether the healthy followers lack a majority.
func (l layout) needsLeader() bool { return l.nodes-l.sick-l.down <= l.nodes/2 }

var layouts = []layout{
	{name: "3", nodes: 3, sick: 1},
	{name: "5", nodes: 5, sick: 1, down: 1},
	{name: "5-two-sick", nodes: 5, sick: 2},
	{name: "3-needed", nodes: 3, sick: 1, down: 1},
	{name: "5-needed", nodes: 5, sick: 1, down: 2},
}

// followerDisks are the disks of the healthy followers.
type followerDisks struct {
	name     string
	flush    time.Duration
	all      bool          // else only the first follower's disk is slow
	election time.Duration // the next row of P7's table
}

var disks = []followerDisks{
	{name: "quick", all: true, election: 10 * time.Second},
	{name: "one120", flush: 120 * time.Millisecond, election: time.Minute},
	{name: "one300", flush: 300 * time.Millisecond, election: time.Minute},
	{name: "all120", flush: 120 * time.Millisecond, all: true, election: 2 * time.Minute},
}

// A deadLink is between the leader and one healthy follower.
type deadLink struct {
	name     string
	follower int
	when     linkDeath
}

type linkDeath int

const (
	never linkDeath = iota
	beforeFault
	withFault // so the follower's log is as long as the others'
)

func (c cell) possibleLinks() []deadLink {
	whole := deadLink{name: "whole"}
	switch {
	case c.layout.needsLeader():
		return []deadLink{whole}
	case c.disks.all:
		return []deadLink{whole, {"dead", 0, beforeFault}, {"dies", 0, withFault}}
	}
	return []deadLink{whole, {"dead-to-slow", 0, beforeFault}, {"dead-to-quick", 1, beforeFault}}
}

// A leaderFault befalls the sick hosts, of which the first leads.
type leaderFault struct {
	name  string
	land  func(t *testing.T, w *world, sick []*host) (end func())
	delay time.Duration // for which it lasts, or for which P8 lets the leader stay
	// secondTurn is what P8 adds for a second sick host, whose fault shows only once it leads.
	secondTurn time.Duration
	recovers   bool // the sick hosts may lead afterwards
	stays      bool // no other node could win, so the leader must keep its term
}

const (
	resignsWithin  = 7 * time.Second
	givesWayWithin = 10 * time.Second
	cutOffFor      = 2 * time.Second
	entriesLostFor = 8 * time.Second
)

func (l layout) possibleFaults() []leaderFault {
	restarted := leaderFault{name: "restarted", land: restartWithLongestLog, recovers: true}
	if l.needsLeader() {
		return []leaderFault{
			restarted,
			{name: "restarted-twice", land: restartTwice, recovers: true},
			{name: "cut-off-2s", land: cutOffBriefly, delay: cutOffFor, recovers: true},
			{name: "entries-lost-8s", land: loseEntriesBriefly, delay: entriesLostFor, recovers: true},
			{name: "inbound-cut", land: cutInbound, recovers: true, stays: true},
		}
	}
	return []leaderFault{
		{name: "killed", land: kill},
		restarted,
		{name: "entries-lost", land: loseEntries, delay: resignsWithin, secondTurn: time.Duration(l.sick-1) * resignsWithin},
		{name: "inbound-cut", land: cutInbound, delay: givesWayWithin},
		{name: "silent-after-wins", land: afterEachWin(fallsSilent)},
		{name: "crashes-10ms", land: crashLoop(10 * time.Millisecond)},
		{name: "crashes-1s", land: crashLoop(time.Second)},
	}
}

func allCells() (cells []cell) {
	var c cell
	for _, c.roundTrip = range []time.Duration{2 * time.Millisecond, 30 * time.Millisecond} {
		for _, c.layout = range layouts {
			for _, c.fault = range c.layout.possibleFaults() {
				for _, c.disks = range disks {
					for _, c.link = range c.possibleLinks() {
						if !c.isDuplicate() {
							cells = append(cells, c)
						}
					}
				}
			}
		}
	}
	return cells
}

// isDuplicate is true if a killed leader's link dies with it, or the only follower's disk is "all".
func (c cell) isDuplicate() bool {
	followers := c.layout.nodes - c.layout.sick - c.layout.down
	return c.link.when == withFault && c.fault.name == "killed" || followers == 1 && c.disks.name == "all120"
}

func kill(_ *testing.T, _ *world, sick []*host) (end func()) {
	for _, h := range sick {
		h.crash()
	}
	return func() {}
}

func restartAll(hosts []*host) {
	var restarting sync.WaitGroup
	for _, h := range hosts {
		restarting.Go(func() { restarts(h) })
	}
	restarting.Wait()
}

// restartWithLongestLog restarts the leader at once, with an entry that nobody else has.
func restartWithLongestLog(t *testing.T, w *world, sick []*host) (end func()) {
	heal := loseLargeMessages(w, sick)
	defer heal()
	wait := startWrite(t, sick[0])
	time.Sleep(50 * time.Millisecond)
	restartAll(sick)
	return wait
}

// restartTwice restarts the leader again a second after it has won, so it has not proven itself.
func restartTwice(t *testing.T, w *world, sick []*host) (end func()) {
	restartWithLongestLog(t, w, sick)()
	w.expect(time.Minute, "the only node that can win leads again", func() bool { return w.leader() != nil })
	time.Sleep(time.Second)
	return restartWithLongestLog(t, w, []*host{w.leader()})
}

func cutOffBriefly(t *testing.T, w *world, sick []*host) (end func()) {
	for _, l := range w.across(sick, w.others(sick[0])) {
		l.cut()
		defer l.heal()
	}
	wait := startWrite(t, sick[0])
	time.Sleep(cutOffFor)
	return wait
}

func loseEntries(t *testing.T, w *world, sick []*host) (end func()) {
	loseLargeMessages(w, sick)
	return startWrite(t, sick[0])
}

func loseEntriesBriefly(t *testing.T, w *world, sick []*host) (end func()) {
	heal := loseLargeMessages(w, sick)
	defer heal()
	wait := startWrite(t, sick[0])
	time.Sleep(entriesLostFor)
	return wait
}

func cutInbound(_ *testing.T, w *world, sick []*host) (end func()) {
	for _, h := range sick {
		w.net.firewall(h.name).cut()
	}
	return func() {}
}

func afterEachWin(s sickness) func(*testing.T, *world, []*host) func() {
	return func(_ *testing.T, _ *world, sick []*host) func() {
		cure := infect(s, sick...)
		return func() { cure() }
	}
}

// crashLoop restarts the leader now, and each sick host so long after each of its wins.
func crashLoop(after time.Duration) func(*testing.T, *world, []*host) func() {
	return func(t *testing.T, w *world, sick []*host) func() {
		restarts(sick[0])
		return afterEachWin(sickness(restarts).after(after))(t, w, sick)
	}
}

// loseLargeMessages drops the appends and snapshots between the hosts and all others.
func loseLargeMessages(w *world, hosts []*host) (heal func()) {
	var links []*link
	for _, h := range hosts {
		links = append(links, w.across([]*host{h}, w.others(h))...)
	}
	for _, l := range links {
		l.dropEntries.Add(1)
	}
	return func() {
		for _, l := range links {
			l.dropEntries.Add(-1)
		}
	}
}

// startWrite gives the leader an entry to commit.
func startWrite(t *testing.T, leader *host) (wait func()) {
	var writing sync.WaitGroup
	writing.Go(func() { grants(t, leader, "holder") })
	return writing.Wait
}

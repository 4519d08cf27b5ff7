package sim

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// A fault lands on the cluster, lasts, and is over when it returns: what it cut it
// has healed, what it stopped it has started. False: there was nothing to land on.
type fault struct {
	name   string
	weight int
	land   func(w *world, r *rand.Rand) bool
}

// restores is a fault that only some worlds have: with it, the answers alone cannot be
// judged.
const restores = "a backup is restored"

// faults are all that a world may meet.
var faults = []fault{
	{"leader crashes", 10, crashLeader},
	{"a node crashes", 3, crashAny},
	{"all crash", 2, crashAll},
	{"leader stands still", 5, holdLeader},
	{"leader is cut off", 10, cutLeader},
	{"leader is not heard", 4, muteLeader},
	{"leader hears nothing", 4, deafenLeader},
	{"two nodes cannot reach each other", 3, cutPair},
	{"a trunk is cut", 3, cutTrunk},
	{"a trunk hangs for good", 3, hangTrunkForGood},
	{"a trunk hangs for a while", 3, hangTrunkForAWhile},
	{"links are slow", 3, slowLinks},
	{"a client is cut off", 4, cutClient},
	{"answered acquires are repeated during a stall, and given up", 4, repeatAnswered},
	{"the leader's disk is slow", 3, slowDisk},
	{"some disks, or all, are slow for long", 2, lastingSlowDisks},
	{"disks are uneven, and the leader crashes", 2, crashOnUnevenDisks},
	{"the leader's disk hangs", 2, hangDisk},
	{"some disks, or all, fill up during a write", 4, fillDisks},
	{"a node fails after each win", 4, failAfterEachWin},
	{"power fails while the leader writes", 5, crashWriting},
	{"power fails everywhere, and tears the leader's last append", 3, tearTail},
	{"a majority crashes, and a bit of a last append flips", 4, damageTail},
	{"leader is stopped in order", 6, stopLeader},
	{"leadership is handed over by command", 4, transferLeader},
	{"a member loses its disk and joins anew", 4, replaceMember},
	{restores, 8, restoreBackup},
	{"a node is away for long", 4, longAway},
	{"a flood of dead renewals", 3, flood},
	{"a random partial partition", 3, cutRandomLinks},
	{"a follower's Raft link stalls, and it is told to lead", 2, transferToStalled},
	{"the leader's entries are dropped, its heartbeats are not", 2, dropEntries},
	{"a node moves", 2, moveOne},
	{"a majority moves", 1, moveMajority},
	{"all nodes move", 1, moveAll},
	{"late replies keep a replaced leader in office", 6, delayReplies},
	{"a firewall drops all that arrives at a node", 2, firewallAny},
	{"the cluster shrinks and grows", 4, resize},
	{"leader is cut off during a burst", 6, cutBusyLeader},
	{"a minority returns link by link", 6, returnLinkByLink},
}

// faultsOfFive leave a majority only in a cluster of five.
var faultsOfFive = []fault{
	{"two nodes are down", 8, crashTwo},
	{"two nodes are split from three", 8, splitTwoFromThree},
	{"the leader reaches the majority only through one node", 5, bridgeLeader},
}

func faultsFor(nodes int) []fault {
	if nodes < 5 {
		return faults
	}
	return slices.Concat(faults, faultsOfFive)
}

// torment lands faults, one after the other and sometimes two at once. A third of them meet an
// operator's command, and a sixth meet stalled readers of the leader's log.
func (w *world) torment(landed map[string]int) {
	r := w.newRand()
	var mu sync.Mutex // guards landed
	land := func(f fault, r *rand.Rand) {
		if f.land(w, r) {
			mu.Lock()
			landed[f.name]++
			mu.Unlock()
		}
	}
	one := func(r *rand.Rand) {
		var operator sync.WaitGroup
		defer operator.Wait()
		if own := w.newRand(); r.IntN(3) == 0 {
			offset := operatorOffset(r)
			operator.Go(func() {
				time.Sleep(offset)
				land(w.draw(commands, own), own)
			})
			time.Sleep(-offset)
		}
		if r.IntN(6) == 0 {
			w.stallReaders(r)
		}
		land(w.draw(faultsFor(len(w.hosts)), r), r)
	}
	w.lateMessages.active.Store(w.opts.Faults > 0)
	for range w.turns() {
		if r.IntN(loneEvery) == 0 {
			w.awaitReaders()
			land(drawFault(loneFaults, r), r)
			continue
		}
		other, both := w.newRand(), r.IntN(4) == 0
		var beside sync.WaitGroup
		if both {
			beside.Go(func() {
				time.Sleep(between(other, 0, time.Second))
				one(other)
			})
		}
		one(r)
		beside.Wait()
		time.Sleep(between(r, 50*time.Millisecond, 1500*time.Millisecond))
	}
	maps.Copy(landed, w.lateMessages.stop())
	if w.opts.Faults > 0 && w.trySlowDisks(r) {
		landed[slowDisksTrial]++
	}
	if w.opts.Faults > 0 && w.tryCommitStall(r) {
		landed[commitStallTrial]++
	}
	maps.Copy(landed, w.effects.all())
	w.load.mischief.mu.Lock()
	defer w.load.mischief.mu.Unlock()
	for what, n := range w.load.mischief.counts {
		landed["unreliable requests: "+what] += n
	}
}

// turns yields once for each random fault.
func (w *world) turns() iter.Seq[int] {
	if w.long != nil {
		return w.long.turns
	}
	return func(yield func(int) bool) {
		for turn := 0; turn < w.opts.Faults && yield(turn); turn++ {
		}
	}
}

// draw picks one of the faults that this world may have.
func (w *world) draw(from []fault, r *rand.Rand) fault {
	for {
		if f := drawFault(from, r); w.restores || f.name != restores && f.name != restoreCommand {
			return f
		}
	}
}

func drawFault(faults []fault, r *rand.Rand) fault {
	total := 0
	for _, f := range faults {
		total += f.weight
	}
	n := r.IntN(total)
	for _, f := range faults {
		if n -= f.weight; n < 0 {
			return f
		}
	}
	panic("the weights do not add up")
}

func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

// others are the hosts beside one.
func (w *world) others(h *host) (all []*host) {
	for _, o := range w.hosts {
		if o != h {
			all = append(all, o)
		}
	}
	return all
}

func (w *world) crash(h *host, away time.Duration) bool {
	landed := h.crash()
	w.hold(away)
	w.must(h.start())
	return landed
}

func crashLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	return h != nil && w.crash(h, between(r, 0, 3*time.Second))
}

func crashAny(w *world, r *rand.Rand) bool {
	return w.crash(w.hosts[r.IntN(len(w.hosts))], between(r, 0, 3*time.Second))
}

func crashAll(w *world, r *rand.Rand) bool {
	var wg sync.WaitGroup
	for _, h := range w.hosts {
		away := between(r, 0, 2*time.Second)
		wg.Go(func() { w.crash(h, away) })
	}
	wg.Wait()
	return true
}

// crashWriting lets the power of the leader fail in the middle of a write, which half of the
// followers have finished and the others have not heard of; and then lets those that do
// not have it go on alone.
func crashWriting(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	others := shuffled(r, w.others(h))
	have, lack := others[:len(others)/2], others[len(others)/2:]
	behind := w.across([]*host{h}, lack)
	for _, l := range behind {
		l.cut()
	}
	h.disk.slow(900 * time.Millisecond) // the two flushes of a term stay below DiskBound
	time.Sleep(between(r, 20*time.Millisecond, 700*time.Millisecond))
	before := h.disk.tears()
	h.crash()
	h.disk.slow(0) // also where another fault has taken the node down before
	ahead := w.across(have, append(lack, h))
	for _, l := range ahead {
		l.cut()
	}
	for _, l := range behind {
		l.heal()
	}
	w.must(h.start())
	time.Sleep(between(r, time.Second, 4*time.Second))
	for _, l := range ahead {
		l.heal()
	}
	return h.disk.tears() > before
}

// longAway lets a node miss so much that it needs a snapshot, and lets the leader
// crash while it may be getting that.
func longAway(w *world, r *rand.Rand) bool {
	h := w.hosts[r.IntN(len(w.hosts))]
	if h == w.leader() || !w.crash(h, between(r, 6*time.Second, 18*time.Second)) {
		return false
	}
	if r.IntN(2) == 0 {
		time.Sleep(between(r, 0, 300*time.Millisecond))
		crashLeader(w, r)
	}
	return true
}

func stopLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil || !h.stop() {
		return false
	}
	time.Sleep(between(r, 0, time.Second))
	w.must(h.start())
	return true
}

// severed holds what goes over some links for a while.
func (w *world) severed(links []*link, d time.Duration) bool {
	held := uint64(0)
	for _, l := range links {
		held -= l.heldBack()
		l.cut()
	}
	w.hold(d)
	for _, l := range links {
		l.heal()
		held += l.heldBack()
	}
	return held > 0
}

func cutLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	var links []*link
	for _, o := range w.others(h) {
		links = append(links, w.net.between(h.name, o.name)...)
	}
	return w.severed(links, between(r, 300*time.Millisecond, 5*time.Second))
}

func muteLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	var links []*link
	for _, o := range w.others(h) {
		links = append(links, w.net.link(h.name, o.name))
	}
	return w.severed(links, between(r, 300*time.Millisecond, 5*time.Second))
}

func deafenLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	var links []*link
	for _, o := range w.others(h) {
		links = append(links, w.net.link(o.name, h.name))
	}
	return w.severed(links, between(r, 300*time.Millisecond, 5*time.Second))
}

func cutPair(w *world, r *rand.Rand) bool {
	i := r.IntN(len(w.hosts))
	a, b := w.hosts[i], w.hosts[(i+1)%len(w.hosts)]
	return w.severed(w.net.between(a.name, b.name), between(r, 300*time.Millisecond, 6*time.Second))
}

// holdLeader is as much of a stopped process as can be had here: nothing comes from
// it or to it, and its disk does not answer. Its goroutines run on.
func holdLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	links := w.net.of(h.name)
	h.disk.stall()
	defer h.disk.resume()
	return w.severed(links, between(r, 200*time.Millisecond, 1800*time.Millisecond))
}

func cutClient(w *world, r *rand.Rand) bool {
	return w.severed(w.net.of(w.load.clientName(r)), between(r, 500*time.Millisecond, 6*time.Second))
}

func slowLinks(w *world, r *rand.Rand) bool {
	var links []*link
	for i, a := range w.hosts {
		for _, b := range w.hosts[i+1:] {
			links = append(links, w.net.between(a.name, b.name)...)
		}
	}
	for _, l := range links {
		l.slow(between(r, 0, 60*time.Millisecond))
	}
	time.Sleep(between(r, time.Second, 5*time.Second))
	for _, l := range links {
		l.heal()
	}
	return true
}

func slowDisk(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	h.disk.slow(between(r, 20*time.Millisecond, 500*time.Millisecond))
	time.Sleep(between(r, time.Second, 5*time.Second))
	h.disk.slow(0)
	return true
}

// hangDisk lasts until the watchdog has ended the node; without one it would lead on
// without committing anything.
func hangDisk(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	p := h.up.Load()
	h.disk.stall()
	defer h.disk.resume()
	for began := time.Now(); h.up.Load() == p; time.Sleep(10 * time.Millisecond) {
		hung := h.disk.hangs()
		if hung > w.config.DiskBound*3/2 {
			w.wrong.add(fmt.Sprintf("a write to the disk of %s has hung for %s, and the node has not ended itself", h.name, hung))
			return true
		}
		if hung == 0 && time.Since(began) > 2*w.config.DiskBound {
			return false // it had nothing to write
		}
	}
	return true
}

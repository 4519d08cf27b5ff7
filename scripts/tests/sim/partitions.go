package sim

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

func shuffled(r *rand.Rand, hosts []*host) []*host {
	hosts = slices.Clone(hosts)
	r.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	return hosts
}

// across are the links between two groups, in both directions.
func (w *world) across(these, those []*host) (links []*link) {
	for _, a := range these {
		for _, b := range those {
			links = append(links, w.net.between(a.name, b.name)...)
		}
	}
	return links
}

// victims are all hosts in random order, mostly with the leader first.
func (w *world) victims(r *rand.Rand) []*host {
	if h := w.leader(); h != nil && r.IntN(4) > 0 {
		return append([]*host{h}, shuffled(r, w.others(h))...)
	}
	return shuffled(r, w.hosts)
}

// crashTwo takes the second node down during the election that follows the first, or after it.
func crashTwo(w *world, r *rand.Rand) bool {
	hosts := w.victims(r)
	away := between(r, time.Second, 3*time.Second)
	var first bool
	var wg sync.WaitGroup
	wg.Go(func() { first = w.crash(hosts[0], away) })
	time.Sleep(between(r, 0, time.Second))
	if h := w.leader(); h != nil {
		hosts[1] = h
	}
	second := w.crash(hosts[1], away)
	wg.Wait()
	return first && second
}

func splitTwoFromThree(w *world, r *rand.Rand) bool {
	hosts := w.victims(r)
	return w.severed(w.across(hosts[:2], hosts[2:]), between(r, 300*time.Millisecond, 4*time.Second))
}

// bridgeLeader isolates one node, and leaves the leader a single follower. The other two need
// that follower's vote, which the leader's heartbeats would prevent.
func bridgeLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	others := shuffled(r, w.others(h))
	links := slices.Concat(w.across(others[:1], w.others(others[0])), w.across([]*host{h}, others[2:]))
	return w.severed(links, between(r, time.Second, 3*time.Second))
}

// cutRandomLinks cuts each direction between two nodes with a chance of one in four.
func cutRandomLinks(w *world, r *rand.Rand) bool {
	var links []*link
	for _, a := range w.hosts {
		for _, b := range w.others(a) {
			if r.IntN(4) == 0 {
				links = append(links, w.net.link(a.name, b.name))
			}
		}
	}
	return w.severed(links, between(r, time.Second, 3*time.Second))
}

// dropEntries loses the leader's large messages, as a path with a wrong MTU does.
func dropEntries(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	links, dropped := w.across([]*host{h}, w.others(h)), uint64(0)
	for _, l := range links {
		dropped -= l.dropped.Load()
		l.dropEntries.Add(1)
	}
	w.hold(between(r, time.Second, 2*time.Second))
	for _, l := range links {
		l.dropEntries.Add(-1)
		dropped += l.dropped.Load()
	}
	return dropped > 0
}

// disturbLeader has the leader hand over, or lands one of the short faults that usually end a term.
func disturbLeader(w *world, r *rand.Rand) bool {
	if r.IntN(2) == 0 {
		return transferLeader(w, r)
	}
	ways := []func(*world, *rand.Rand) bool{cutLeader, muteLeader, holdLeader, crashLeader}
	return ways[r.IntN(len(ways))](w, r)
}

// returnLinkByLink lets a minority miss what happens to the leader. Its links then return one by
// one, so that it may hear of the past before it hears of the present.
func returnLinkByLink(w *world, r *rand.Rand) bool {
	leader := w.leader()
	if leader == nil {
		return false
	}
	hosts := append(shuffled(r, w.others(leader)), leader)
	away := 1 + r.IntN(len(hosts)/2)
	links := w.across(hosts[:away], hosts[away:])
	held := uint64(0)
	for _, l := range links {
		held -= l.heldBack()
		l.cut()
	}
	time.Sleep(between(r, 500*time.Millisecond, 2500*time.Millisecond))
	disturbLeader(w, r)
	r.Shuffle(len(links), func(i, j int) { links[i], links[j] = links[j], links[i] })
	for _, l := range links {
		time.Sleep(between(r, 0, 2*time.Second) / time.Duration(len(links)))
		l.heal()
		held += l.heldBack()
	}
	return held > 0
}

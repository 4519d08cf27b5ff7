package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"
	"time"
)

const (
	// gridLed is how long a leader has led before the others' disks slow down, a link dies, or nodes go down.
	// gridBefore is how long before the leader's fault that happens.
	gridLed    = 6 * time.Second
	gridBefore = 3 * time.Second
	// A leader that serves ends the outage only if its term lasts for gridKeeps more, or gridStays if it must stay.
	gridKeeps = 2 * time.Second
	gridStays = 20 * time.Second

	// The goals are for the cells with a healthy, connected majority. Chance can miss them, so only the bounds fail the test.
	goalMedian = 15 * time.Second
	goalWorst  = time.Minute

	sampledCells = 40
)

// TestP8_ElectionGrid measures the time from a fault of the leader until a healthy leader serves.
//
// GRID_CELLS is a regular expression for the cells' names. Without it, SAMPLE_SEED chooses some cells.
// GRID_SEEDS is the number of runs of each, and GRID_SEED the first seed. Raft's timers don't follow the seed.
func TestP8_ElectionGrid(t *testing.T) {
	if testing.Short() {
		t.Skip("long: many worlds")
	}
	first := number(t, "GRID_SEED", 0)
	seeds := number(t, "GRID_SEEDS", 1)
	for _, c := range chosenCells(t) {
		all := c.outages(t, first, seeds)
		worst := all[len(all)-1]
		remark := ""
		if !c.layout.needsLeader() && (median(all) > goalMedian || worst > goalWorst) {
			remark = "  misses the goal"
		}
		fmt.Printf("%-58s median %5.1f s  worst %5.1f s  bound %3.0f s%s\n", c, median(all).Seconds(), worst.Seconds(), c.bound().Seconds(), remark)
	}
}

// Each of these cells needs one part of the rule, without which no run of it is so quick.
func TestP8_HardCellsOfTheGrid(t *testing.T) {
	for name, within := range map[string]time.Duration{
		"2ms/3/entries-lost/one300/dead-to-slow":    time.Minute,      // a leader abstains even if it reaches only a bare majority
		"2ms/3/inbound-cut/quick/dead":              givesWayWithin,   // a follower that has a majority takes over
		"2ms/3-needed/inbound-cut/quick/whole":      time.Second,      // one that has none does not
		"2ms/3-needed/restarted-twice/one300/whole": 20 * time.Second, // an abstainer does not wait for its own terms
	} {
		all := matchingCells(t, "^"+name+"$")[0].outages(t, 0, 4)
		if all[0] > within {
			t.Errorf("%s: got outages of %s, want one within %s", name, all, within)
		}
	}
}

func chosenCells(t *testing.T) []cell {
	if pattern := os.Getenv("GRID_CELLS"); pattern != "" {
		return matchingCells(t, pattern)
	}
	// A silent winner can win again while the slowest follower stores its last vote. That repeats by chance, without a limit.
	cells := slices.DeleteFunc(allCells(), func(c cell) bool { return c.fault.name == "silent-after-wins" && c.disks.name == "one300" })
	r := rand.New(rand.NewPCG(uint64(number(t, "SAMPLE_SEED", 0)), 0))
	r.Shuffle(len(cells), reflect.Swapper(cells))
	return cells[:sampledCells]
}

func matchingCells(t *testing.T, pattern string) []cell {
	wanted, err := regexp.Compile(pattern)
	if err != nil {
		t.Fatalf("GRID_CELLS: %v", err)
	}
	cells := slices.DeleteFunc(allCells(), func(c cell) bool { return !wanted.MatchString(c.String()) })
	if len(cells) == 0 {
		t.Fatalf("no cell matches %s", pattern)
	}
	return cells
}

func median(sorted []time.Duration) time.Duration {
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// bound is what P7 and P8 promise for each run. Each sick host may cost one election.
func (c cell) bound() time.Duration {
	if c.fault.stays {
		return time.Second
	}
	return c.fault.delay + c.fault.secondTurn + time.Duration(c.layout.sick)*c.disks.election
}

// outages returns the sorted outages of so many runs. Each must be within the bound.
func (c cell) outages(t *testing.T, firstSeed, runs int) (all []time.Duration) {
	for seed := firstSeed; seed < firstSeed+runs; seed++ {
		inCalmWorld(t, Options{Seed: uint64(seed), Nodes: c.layout.nodes, RoundTrip: c.roundTrip}, func(t *testing.T, w *world, leader *host) {
			all = append(all, c.outage(t, w, leader))
		})
	}
	slices.Sort(all)
	if worst := all[len(all)-1]; worst > c.bound() {
		t.Errorf("%s: no healthy leader served within %s: %s", c, c.bound(), all)
	}
	return all
}

func (c cell) outage(t *testing.T, w *world, leader *host) time.Duration {
	term, _ := leader.leads()
	time.Sleep(gridLed)
	hosts := append([]*host{leader}, w.others(leader)...)
	sick := hosts[:c.layout.sick]
	healthy := hosts[c.layout.sick : c.layout.nodes-c.layout.down]
	kill(t, w, hosts[c.layout.nodes-c.layout.down:])
	slowDown(healthy[:1], c.disks.flush)
	if c.disks.all {
		slowDown(healthy, c.disks.flush)
	}
	cutLink := func(when linkDeath) {
		if c.link.when == when {
			for _, l := range w.net.between(leader.name, healthy[c.link.follower].name) {
				l.cut()
			}
		}
	}
	cutLink(beforeFault)
	time.Sleep(gridBefore + between(w.newRand(), 0, time.Second))
	if now, leads := leader.leads(); !leads || now != term {
		t.Errorf("%s: the leader has not lasted until its fault", c)
	}

	cutLink(withFault)
	began := time.Now()
	end := c.fault.land(t, w, sick)
	defer end()
	candidates := healthy
	if c.fault.recovers {
		candidates = slices.Concat(healthy, sick)
	}
	return c.awaitService(t, candidates, term, began)
}

// awaitService returns the time from the fault until one of the hosts serves for good. It gives up beyond the bound.
func (c cell) awaitService(t *testing.T, hosts []*host, faultyTerm uint64, began time.Time) time.Duration {
	leastTerm, keeps := faultyTerm+1, gridKeeps
	if c.fault.stays {
		leastTerm, keeps = faultyTerm, gridStays
	}
	for ; time.Since(began) <= c.bound(); time.Sleep(50 * time.Millisecond) {
		for _, h := range hosts {
			term, leads := h.leads()
			if !leads || term < leastTerm || !reads(t, h) {
				continue
			}
			outage := time.Since(began)
			time.Sleep(keeps)
			if now, leads := h.leads(); leads && now == term {
				return outage
			}
		}
	}
	return time.Since(began)
}

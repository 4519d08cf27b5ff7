package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// retransmitted is the chance that a request which a fault has held up still arrives.
const retransmitted = 0.5

// lateMessages delivers requests between nodes after their senders have given up, as a kernel does
// that retransmits on a closed connection. It runs beside all random faults. A request goes to
// whichever process has its address by then.
type lateMessages struct {
	w      *world
	active atomic.Bool
	ctx    context.Context // ends when no more may arrive
	end    context.CancelFunc

	mu      sync.Mutex // guards what follows
	rng     *rand.Rand
	arrived map[string]int           // by lateName
	resent  map[string]int           // see check.History
	flushes map[string]chan struct{} // by host; closed by flush
}

func newLateMessages(w *world) *lateMessages {
	l := &lateMessages{w: w, rng: rand.New(rand.NewPCG(w.opts.Seed, 1)), arrived: map[string]int{}, resent: map[string]int{}, flushes: map[string]chan struct{}{}}
	l.ctx, l.end = context.WithCancel(context.Background())
	return l
}

func lateName(how, kind string) string { return how + " " + kind }

// lateKinds are the names under which a long run must have counted arrivals.
func lateKinds() (names []string) {
	for _, kind := range []raftKind{emptyAppends, appends, overlaps, memberChanges, snapshots, probes, preVotes, votes, timeoutNows} {
		names = append(names, lateName("late", kind.name), lateName("repeated", kind.name))
	}
	for _, kind := range []httpKind{joins, moves, claims, forwards, questions} {
		names = append(names, lateName("late", kind.name))
	}
	return append(names, lateName("late", onTrunk(claims)), lateName("late", onTrunk(forwards)))
}

// stop loses the requests that are still on their way, and returns how many have arrived.
func (l *lateMessages) stop() (arrived map[string]int) {
	l.active.Store(false)
	l.end()
	l.mu.Lock()
	defer l.mu.Unlock()
	arrived = l.arrived
	l.arrived = map[string]int{}
	return arrived
}

func (l *lateMessages) happens(chance float64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.active.Load() && l.rng.Float64() < chance
}

// upTo returns a random duration. Half of them are spread over the smaller orders of magnitude.
func (l *lateMessages) upTo(most time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rng.IntN(2) == 0 {
		most >>= l.rng.IntN(14)
	}
	return between(l.rng, 0, most)
}

// jitter returns the extra delay of a message between distant nodes, by which others overtake it.
func (l *lateMessages) jitter(distance time.Duration) time.Duration {
	if !l.happens(0.1) {
		return 0
	}
	return l.upTo(4 * distance)
}

func (l *lateMessages) count(how, kind string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.arrived[lateName(how, kind)]++
}

// flush lets half of the requests to a host arrive now, so that they queue up while it is busy.
func (l *lateMessages) flush(host string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if waiting := l.flushes[host]; waiting != nil {
		close(waiting)
		delete(l.flushes, host)
	}
}

func (l *lateMessages) nextFlush(host string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flushes[host] == nil {
		l.flushes[host] = make(chan struct{})
	}
	return l.flushes[host]
}

// travel waits for a random time, and then until the way is free. False: it was not, within the bound.
func (l *lateMessages) travel(from, to string, bound time.Duration) (arrives bool) {
	ctx, cancel := context.WithTimeout(l.ctx, bound)
	defer cancel()
	var flushed <-chan struct{}
	if l.happens(0.5) {
		flushed = l.nextFlush(to)
	}
	select {
	case <-time.After(l.upTo(bound)):
	case <-flushed:
		rest(ctx, l.upTo(wayBound))
	case <-ctx.Done():
	}
	return until(ctx, func() bool { return l.w.net.link(from, to).sound() && l.w.net.firewall(to).sound() })
}

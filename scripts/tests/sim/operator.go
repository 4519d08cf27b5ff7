package sim

import (
	"context"
	"math/rand/v2"
	"time"
)

const restoreCommand = "beside a fault: restore"

// commands are what an operator does just before or after a fault begins.
var commands = []fault{
	{"beside a fault: transfer to a named node", 5, transferToSome},
	{"beside a fault: transfer to any node", 3, repeated(transferLeader)},
	{"beside a fault: remove and join", 3, replaceMember},
	{"beside a fault: backup", 1, repeated(takeBackup)},
	{restoreCommand, 3, repeated(restoreBackup)},
}

// operatorOffset is how long after the start of a fault a command is given; below 0: before it.
// Most commands take milliseconds, so every order of magnitude is equally likely.
func operatorOffset(r *rand.Rand) time.Duration {
	scale := time.Millisecond << r.IntN(11)
	return between(r, -scale, scale)
}

// repeated gives a command up to three times in a row.
func repeated(command func(*world, *rand.Rand) bool) func(*world, *rand.Rand) bool {
	return func(w *world, r *rand.Rand) (landed bool) {
		for range 1 + r.IntN(3) {
			landed = command(w, r) || landed
			time.Sleep(between(r, 0, 100*time.Millisecond))
		}
		return landed
	}
}

func transferToSome(w *world, r *rand.Rand) bool {
	to := w.hosts[r.IntN(len(w.hosts))]
	return repeated(func(w *world, _ *rand.Rand) bool { return w.transferTo(to) })(w, r)
}

// transferTo says whether there was a leader to ask. Beside a fault, any answer may be right.
func (w *world) transferTo(to *host) bool {
	p := w.leading()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, _ = p.node.Transfer(ctx, to.name)
	return true
}

// transferToStalled asks twice for a transfer to a follower whose Raft link has just stalled. Its
// API still answers, so it looks healthy.
func transferToStalled(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	to := shuffled(r, w.others(h))[0]
	l := w.net.link(h.name, to.name)
	before := l.dropped.Load()
	l.dropRaft.Add(1)
	defer l.dropRaft.Add(-1)
	time.Sleep(between(r, 0, 300*time.Millisecond))
	asked := w.transferTo(to)
	w.transferTo(to)
	w.hold(time.Second)
	return asked && l.dropped.Load() > before
}

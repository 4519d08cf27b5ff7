package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/bits"
	mathrand "math/rand/v2"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// What one request renews at most: a node takes 1 MiB of JSON.
	maxBatch, maxBatchBytes = 1000, 1_000_000
	// attemptParts: an attempt is overdue after at most a sixth of the TTL, and the next one
	// starts. Renewals begin after a third and the margin is a tenth, so two nodes may be
	// silent, and a third still has a quarter of the TTL to answer in.
	attemptParts = 6
	minAttempt   = 20 * time.Millisecond
	pauseParts   = 12 // a pause between attempts is at most a twelfth of the TTL
	// maxOpenRounds bounds the open attempts of one lease: each is closed after so many times its
	// limit. By default that is 32 s, and a node answers within 30.
	maxOpenRounds = 16
)

// granted notes what the cluster has granted to a request that was sent then.
func (l *Lease) granted(sent instant, left time.Duration) {
	if end := sent.add(left - l.margin); l.deadline.mono.IsZero() || end.mono.After(l.deadline.mono) {
		l.deadline = end
	}
	l.due = sent.mono.Add(max(left-l.ttl+l.ttl/renewParts, l.ttl/pauseParts))
	l.failures, l.last, l.denied = 0, nil, false
}

// band is which leases are renewed together: those with TTLs of the same order, so
// that one with a short TTL does not set the pace of all. A node refuses a whole
// request for one lease without permission, so those have bands of their own.
func (l *Lease) band() int {
	if l.denied {
		return -bits.Len64(uint64(l.ttl))
	}
	return bits.Len64(uint64(l.ttl))
}

// round is one attempt to renew some leases. When it is overdue, the next one starts,
// but it stays open for as long as its answer could extend one of its leases.
type round struct {
	leases []*Lease
	bytes  int           // of the request, at most
	limit  time.Duration // after which it is overdue

	// Guarded by the keeper's mutex.
	wanted int // by so many leases, which have it among their open rounds
	cancel context.CancelFunc
}

// roundResult has the results of a round's leases, in order. Those that were not answered are empty.
type roundResult struct {
	results []wire.RenewResult
	sent    instant
	err     error
}

// closeRounds gives up the open rounds from i to before j. The caller has the keeper's mutex.
func (l *Lease) closeRounds(i, j int) {
	for _, r := range l.open[i:j] {
		r.wanted--
		if r.wanted == 0 {
			r.cancel()
		}
	}
	l.open = slices.Delete(l.open, i, j)
}

// begin starts the rounds that are due. The caller has the mutex.
func (k *keeper) begin(now instant) {
	due := make(map[int]bool)
	for l := range k.leases {
		if l.awaited == nil && !l.due.After(now.mono) {
			due[l.band()] = true
		}
	}
	rounds := make(map[int]*round)
	for l := range k.leases {
		if l.awaited != nil || !due[l.band()] || l.due.Sub(now.mono) > l.ttl/pullParts {
			continue
		}
		r := rounds[l.band()]
		size := 2*len(l.Name()) + 64 // no character of a name takes more than twice its bytes in JSON
		if r == nil || len(r.leases) == maxBatch || r.bytes+size > maxBatchBytes {
			if r != nil {
				k.launch(r)
			}
			r = &round{limit: k.c.attempt}
			rounds[l.band()] = r
		}
		l.awaited = r
		l.open = append(l.open, r)
		r.wanted++
		r.leases = append(r.leases, l)
		r.bytes += size
		r.limit = min(r.limit, max(l.ttl/attemptParts, minAttempt))
	}
	for _, r := range rounds {
		k.launch(r)
	}
}

// launch sends a round in the background. The caller has the mutex.
func (k *keeper) launch(r *round) {
	ctx, cancel := context.WithCancel(k.life)
	r.cancel = cancel
	k.c.errand.Go(func() {
		defer cancel()
		k.renew(ctx, r)
	})
}

// renew is one round: a request, and what it says about each lease.
func (k *keeper) renew(ctx context.Context, r *round) {
	n := k.c.pick()
	ended := make(chan roundResult, 1)
	k.c.errand.Go(func() { ended <- k.ask(ctx, r, n) })
	var got roundResult
	select {
	case got = <-ended:
	case <-time.After(r.limit):
		k.c.left(n, true)
		overdue := noAnswerWithin(n, r.limit)
		k.logFailure(r, k.noteOverdue(r, overdue), overdue)
		got = <-ended
	}
	k.logFailure(r, k.note(r, got), got.err)
}

func (k *keeper) logFailure(r *round, failures int, err error) {
	if failures > 0 {
		k.c.logger().Info("renewal failed", "leases", len(r.leases), "attempts", failures, "error", err)
	}
}

// noteOverdue has the next round start beside this one. It returns the same as note.
func (k *keeper) noteOverdue(r *round, err error) (worst int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, l := range r.leases {
		if l.awaited == r && l.ended == nil {
			l.awaited = nil
			worst = max(worst, k.failed(l, err))
		}
	}
	if worst > 0 {
		k.again(r, worst)
	}
	k.nudge()
	return worst
}

// failed counts a failed attempt, and returns how many there were in a row.
func (k *keeper) failed(l *Lease, err error) int {
	l.failures++
	l.last = err
	if f := k.c.hooks.RenewFailed; f != nil {
		k.hook(l, func() { f(l, err) }, true)
	}
	return l.failures
}

// note is what becomes of the leases of a round; the most failures in a row that
// one of them now has.
func (k *keeper) note(r *round, got roundResult) (worst int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.c.clocks()
	for i, l := range r.leases {
		k.expire(l, now) // also if it was renewed: what is lost stays lost
		at := slices.Index(l.open, r)
		if at < 0 {
			continue // the lease has ended, or a newer round has renewed it
		}
		awaited := l.awaited == r
		if awaited {
			l.awaited = nil
		}
		l.closeRounds(at, at+1)
		switch err := k.settle(l, got.results[i], got.sent, got.err); {
		case l.ended != nil:
		case err == nil:
			l.closeRounds(0, at) // older ones can't extend it any more
		case awaited: // else it was counted when it became overdue
			worst = max(worst, k.failed(l, err))
		}
	}
	if worst > 0 {
		k.again(r, worst)
	}
	k.nudge()
	return worst
}

// settle applies the answer to one lease, or says why it has to be asked again.
func (k *keeper) settle(l *Lease, res wire.RenewResult, sent instant, err error) error {
	var e *Error
	switch {
	case errors.As(err, &e) && e.Code == wire.CodeLeaseLost && e.Token == l.Token():
		l.gone = true
		k.lose(l, l.lossBy(e.Reason))
		return nil
	case err != nil:
		return err
	case res.Token != l.Token() || res.Name != l.Name():
		return errors.New("the answer leaves this lease out")
	case res.Code == wire.CodeLeaseLost:
		l.gone = true
		k.lose(l, l.lossBy(res.Reason))
		return nil
	case res.Code != "":
		return fmt.Errorf("refused: %s", res.Code)
	}
	l.granted(sent, time.Duration(res.ExpiresInMS)*time.Millisecond)
	k.expire(l, k.c.clocks())
	if l.ended == nil {
		k.hookOf(l, k.c.hooks.Renewed, true)
	}
	return nil
}

// again sets when the leases that were not renewed are asked for again: at once
// while there are nodes that were not asked, then after a pause, the same for all
// of them.
func (k *keeper) again(r *round, failures int) {
	now, pause := time.Now(), time.Duration(0)
	if more := failures - k.c.nodes.spare(); more > 0 {
		longest := min(firstBackOff<<min(more, 5), maxBackOff)
		pause = longest/2 + mathrand.N(longest/2+1)
	}
	for _, l := range r.leases {
		if l.failures > 0 {
			l.due = now.Add(min(pause, l.ttl/pauseParts))
		}
	}
}

// ask sends the round's request once.
func (k *keeper) ask(ctx context.Context, r *round, n *endpoint) (got roundResult) {
	got.results = make([]wire.RenewResult, len(r.leases))
	defer func() {
		if p := recover(); p != nil {
			// Of a transport of the program's own: no answer, like any other. The
			// deadlines do not depend on it.
			k.c.logger().Error("a renewal panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			got.err = fmt.Errorf("the renewal panicked: %v", p)
		}
	}()
	renewals := make([]wire.Renewal, len(r.leases))
	for i, l := range r.leases {
		renewals[i] = wire.Renewal{Name: l.Name(), Token: l.Token()}
	}
	q, err := jsonCall("renew", "/v1/renew", wire.RenewManyRequest{Leases: renewals})
	if err != nil {
		got.err = err
		return got
	}
	// Without a key: a renewal only ever counts from its own sending.
	a, _, _, err := k.c.try(ctx, maxOpenRounds*r.limit, n, q, q.body, "")
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeForbidden && len(r.leases) > 1 {
		k.findDenied(ctx, r, n)
	}
	if err != nil {
		got.err = err
		return got
	}
	var renewed wire.RenewedMany
	if err := json.Unmarshal(a.body, &renewed); err != nil {
		got.err = fmt.Errorf("answer is not the API's: %w", err)
		return got
	}
	copy(got.results, renewed.Results)
	got.sent = a.sent
	return got
}

// findDenied asks a node that has refused a round which of its leases lack the permission.
func (k *keeper) findDenied(ctx context.Context, r *round, n *endpoint) {
	var caller wire.Caller
	q := &call{what: "whoami", method: http.MethodGet, path: "/v1/whoami", read: true}
	if a, _, _, err := k.c.try(ctx, maxOpenRounds*r.limit, n, q, nil, ""); err != nil || json.Unmarshal(a.body, &caller) != nil {
		return // it is asked again after the next refusal
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, l := range r.leases {
		l.denied = !slices.ContainsFunc(caller.Acquire, func(prefix string) bool { return strings.HasPrefix(l.Name(), prefix) })
	}
}

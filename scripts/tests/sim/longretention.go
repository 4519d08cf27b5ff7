package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fencepost/client"
)

const (
	wakesBefore          = "a holder wakes shortly before its token is forgotten"
	wakesAfter           = "a holder wakes shortly after its token is forgotten"
	writeRetriedBefore   = "a write is retried shortly before it is forgotten"
	writeRetriedAfter    = "a write is retried shortly after it is forgotten"
	acquireRetriedBefore = "an acquire is retried shortly before it is forgotten"
	acquireRetriedAfter  = "an acquire is retried shortly after it is forgotten"

	// shortly is how near to the end of the retention an attempt has to be decided, to count as landed.
	shortly = 4 * time.Second
	// attemptBound and attemptPause pace those attempts.
	attemptBound, attemptPause = time.Second, 300 * time.Millisecond
	// removalBound is how long a request may be remembered beyond the retention, under faults.
	removalBound = 30 * time.Second
)

// decided reports whether the cluster has accepted or refused a call.
func decided(err error) bool {
	var refusal *client.Error
	return err == nil || errors.As(err, &refusal) && !errors.Is(err, client.ErrUnknown) && !errors.Is(err, client.ErrUnavailable)
}

// A memory is something that the cluster must remember until a time on its clock, and then forget.
type memory struct {
	what             string
	earliest, latest time.Duration // of that time
	overdue          time.Duration // how much longer it may stay
	before, after    string        // the situations
	// ask reports whether the cluster still remembers. An error is an answer that says neither.
	ask func(context.Context) (remembered bool, err error)
}

// straddle asks from shortly before the end of the retention until the cluster has forgotten.
func (l *longRun) straddle(m memory) {
	landedBefore := false
	for l.awaitClock(m.earliest - 2*shortly) {
		sent := l.log.clock()
		ctx, cancel := context.WithTimeout(l.ctx, attemptBound)
		remembered, err := m.ask(ctx)
		cancel()
		answered := l.log.clock()
		switch {
		case !decided(err):
		case err != nil:
			l.fail("%s got an unexpected answer: %v", m.what, err)
			return
		case remembered && sent > m.latest+m.overdue:
			l.fail("%s is still remembered %s after the retention", m.what, sent-m.latest)
			return
		case !remembered && answered < m.earliest:
			l.fail("%s was forgotten %s too early", m.what, m.earliest-answered)
			return
		case !remembered:
			if answered < m.earliest+shortly {
				l.w.effects.count(m.after)
			}
			return
		case !landedBefore && sent > m.latest-shortly && answered < m.earliest:
			landedBefore = true
			l.w.effects.count(m.before)
		}
		rest(l.ctx, attemptPause)
	}
}

// startRound makes a token and two requests, and comes back to them when they are about to be forgotten.
func (l *longRun) startRound(round int) {
	for _, remember := range []func(name string) memory{l.sleepingHolder, l.retriedWrite, l.retriedAcquire} {
		m := remember(fmt.Sprint("round/", round))
		l.start(func() { l.straddle(m) })
	}
}

// timed returns between which times the retention ends that begins some time after a request's entry.
func (l *longRun) timed(beginsAfter time.Duration, request func()) (earliest, latest time.Duration) {
	sent := l.log.clock()
	request()
	return sent + beginsAfter + retention, l.log.clock() + beginsAfter + retention
}

// sleepingHolder lets its lease expire. Its token writes for ten more minutes, and never after (P6).
func (l *longRun) sleepingHolder(round string) memory {
	name, ttl := round+"/sleeper", between(l.r, 10*time.Second, 50*time.Second).Truncate(time.Millisecond)
	m := memory{what: "P6: the expired token of " + name, before: wakesBefore, after: wakesAfter}
	var token uint64
	m.earliest, m.latest = l.timed(ttl, func() { token = l.grant(name, ttl) })
	writes := 0
	m.ask = func(ctx context.Context) (bool, error) {
		writes++
		_, err := l.c.Put(ctx, keyOf(name), fmt.Append(nil, writes), client.Write{Token: token})
		if errors.Is(err, client.ErrStale) {
			return false, nil
		}
		return true, err
	}
	return m
}

// retriedWrite gets its first outcome for ten minutes, and is then applied again (P11).
func (l *longRun) retriedWrite(round string) memory {
	name := round + "/writer"
	m := memory{what: "P11: the write of " + name, overdue: removalBound, before: writeRetriedBefore, after: writeRetriedAfter}
	token := l.grant(name, 3*time.Minute) // so that it still writes then
	var version uint64
	write := func(ctx context.Context) error {
		put, err := l.c.Put(ctx, keyOf(name), []byte("once"), client.Write{Token: token})
		if err == nil {
			version = put.Version
		}
		return err
	}
	m.earliest, m.latest = l.timed(0, func() { l.insist(name, write) })
	first := version
	m.ask = func(ctx context.Context) (bool, error) {
		err := write(client.WithIdempotencyKey(ctx, name))
		return version == first, err
	}
	return m
}

// retriedAcquire is remembered for ten minutes after its lease has ended, and is then granted again (P11).
func (l *longRun) retriedAcquire(round string) memory {
	const ttl = 2 * removalBound // a second grant lasts until a retry has seen it
	name := round + "/acquirer"
	m := memory{what: "P11: the acquire of " + name, overdue: removalBound, before: acquireRetriedBefore, after: acquireRetriedAfter}
	var first uint64
	m.earliest, m.latest = l.timed(ttl, func() { first = l.grant(name, ttl) })
	m.ask = func(ctx context.Context) (bool, error) {
		g, err := l.c.Grant(client.WithIdempotencyKey(ctx, "grant-"+name), name, client.TTL(ttl))
		if errors.Is(err, client.ErrLost) {
			return true, nil
		}
		return err == nil && g.Token == first, err
	}
	return m
}

package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"sync"
	"time"

	"fencepost/guard"
)

// Self is the resource that dispatchers guard: the outbox itself.
const Self = "fencepost_outbox"

const (
	// The backoff after a failed command starts at firstPause, and doubles up to maxPause.
	firstPause = 100 * time.Millisecond
	maxPause   = time.Minute
	// maxConcurrentSends limits how many resources have a command in flight.
	maxConcurrentSends = 16
)

// A Dispatcher sends the commands of an outbox.
type Dispatcher struct {
	Outbox
	// Send carries out a command. If it fails or times out, the same command is retried with backoff, and the resource's
	// later commands wait. No error from Send affects other resources, not even guard.ErrStale. Send must return when
	// its context is done. The receiver should ignore a Sequence that is not greater than the last one of its resource.
	Send    func(context.Context, Command) error
	Timeout time.Duration // limits each call of Send; 0 means 30 s
	Poll    time.Duration // the interval between checks for new commands; 0 means 200 ms
	Logger  *slog.Logger  // nil: slog.Default()
}

// Run sends commands until ctx is done. Run it under a lease, with the lease's context and token. A dispatcher that
// has been superseded may finish the sends in flight, but can change nothing in the outbox: Run then returns a
// *guard.RefusedError. Run also fails if it can't read the outbox when it starts, and whenever it lacks the
// permission to remove commands.
func (d *Dispatcher) Run(ctx context.Context, t guard.Token) error {
	if err := d.DB.Fence(ctx, Self, t); err != nil {
		return err
	}
	r := &run{
		Dispatcher: d, token: t, log: cmp.Or(d.Logger, slog.Default()), outcomes: make(chan outcome), retries: make(map[string]retry),
		queuedOrRunning: make(map[string]bool), timeout: cmp.Or(max(d.Timeout, 0), 30*time.Second),
	}
	if err := r.checkPermissions(ctx); err != nil {
		return err
	}
	return r.loop(ctx, cmp.Or(max(d.Poll, 0), 200*time.Millisecond))
}

// A run is the state of one call of Dispatcher.Run. Resources with commands wait in a queue for a turn. In a turn, a
// goroutine sends the resource's oldest command, removes it from the table, and reports an outcome to the loop.
type run struct {
	*Dispatcher
	token    guard.Token
	timeout  time.Duration
	log      *slog.Logger
	outcomes chan outcome // each turn sends its outcome here

	warnOfNamesOnce sync.Once // for the warning that the user may not look up a resource's other names

	// Used by loop only. Resources take turns, with one command each, so busy ones starve nobody.
	queue           []string
	queuedOrRunning map[string]bool
	runningTurns    int
	retries         map[string]retry
	scan            scan // walks through the table, a part in each poll; one whole walk is a pass
	hasBacklog      bool // the last poll found work, and has not reached the end of the table
}

// A retry is the backoff state of a resource whose last turn has failed.
type retry struct {
	at        time.Time     // when the next attempt is due
	pause     time.Duration // the current backoff
	pass      int           // the last pass of the scan that found the resource
	delivered commandID     // a command that was sent, but is still in the table
}

// A commandID identifies a command of a resource.
type commandID struct {
	sequence uint64
	key      string
}

// An outcome says how the turn of a resource ended.
type outcome struct {
	resource  string
	empty     bool      // there was nothing to send
	ahead     string    // another name of the resource (public.orders for orders), whose command goes first
	fatal     bool      // Run must stop: the dispatcher's token was refused, or it lacks a permission
	delivered commandID // a command that was sent, but is still in the table
	err       error     // may be a receiver's refusal, which concerns this resource only
}

// loop polls the table and starts turns, until ctx is done or an outcome is fatal. It waits for all running turns
// before it returns.
func (r *run) loop(ctx context.Context, poll time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for range r.runningTurns {
			<-r.outcomes
		}
	}()
	if err := r.scanAndEnqueue(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("read the outbox: %w", err))
	}
	t := time.NewTicker(poll)
	defer t.Stop()
	for {
		for ; len(r.queue) > 0 && r.runningTurns < maxConcurrentSends; r.runningTurns++ {
			resource := r.queue[0]
			r.queue = r.queue[1:]
			delivered := r.retries[resource].delivered
			go func() { r.outcomes <- r.turn(ctx, resource, delivered) }()
		}
		if r.hasBacklog && r.runningTurns < maxConcurrentSends { // a backlog is sent at full speed, whatever Poll is
			t.Reset(time.Nanosecond) // poll again immediately
			r.hasBacklog = false
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-t.C:
			if err := r.scanAndEnqueue(ctx); err != nil && ctx.Err() == nil {
				r.log.Warn("the outbox can't be read", "error", err)
			}
			t.Reset(poll) // from now, or a slow query would leave no time to send
		case o := <-r.outcomes:
			r.runningTurns--
			if o.fatal {
				return o.err
			}
			r.handleOutcome(ctx, o)
		}
	}
}

// scanAndEnqueue scans the next part of the table, and queues the resources that have commands and are due.
func (r *run) scanAndEnqueue(ctx context.Context) error {
	r.hasBacklog = false
	pass := r.scan.pass
	waiting, err := r.scan.next(ctx, r.Outbox)
	if err != nil {
		return err
	}
	for _, resource := range waiting {
		backoff, hasFailed := r.retries[resource]
		if hasFailed {
			backoff.pass = pass
			r.retries[resource] = backoff
		}
		if r.isDue(resource) {
			r.enqueueResource(resource)
			r.hasBacklog = r.scan.pass == pass // true unless this poll has completed the pass
		}
	}
	if r.scan.pass != pass { // a pass is complete: forget the retries of resources that no longer have commands
		maps.DeleteFunc(r.retries, func(_ string, backoff retry) bool { return backoff.pass < pass })
	}
	return nil
}

// isDue reports whether a resource is not queued, has no running turn, and is not waiting for a retry.
func (r *run) isDue(resource string) bool {
	return !r.queuedOrRunning[resource] && !time.Now().Before(r.retries[resource].at)
}

func (r *run) enqueueResource(resource string) {
	r.queuedOrRunning[resource] = true
	r.queue = append(r.queue, resource)
}

// handleOutcome handles the outcome of a turn. After a failure, it schedules a retry with backoff. Otherwise it queues
// the resource again, or the other name whose command must go first, unless there was nothing to send.
func (r *run) handleOutcome(ctx context.Context, o outcome) {
	if o.err == nil {
		delete(r.retries, o.resource)
	} else if ctx.Err() == nil {
		pause := min(max(firstPause, 2*r.retries[o.resource].pause), maxPause)
		r.retries[o.resource] = retry{at: time.Now().Add(pause), pause: pause, pass: r.scan.pass, delivered: o.delivered}
		r.log.Warn("a command blocks its resource", "resource", o.resource, "again_in", pause, "error", o.err)
	}
	delete(r.queuedOrRunning, o.resource)
	next := cmp.Or(o.ahead, o.resource)
	if o.err == nil && !o.empty && r.isDue(next) {
		r.enqueueResource(next)
	}
}

// turn sends the oldest command of a resource, and removes it from the table. delivered identifies a command that an
// earlier turn sent but could not remove: turn does not send that one again, and only retries the removal.
func (r *run) turn(ctx context.Context, resource string, delivered commandID) outcome {
	c, lastSent, err := r.oldestCommand(ctx, resource)
	if errors.Is(err, sql.ErrNoRows) {
		return outcome{resource: resource, empty: true}
	}
	if err != nil {
		return outcome{resource: resource, delivered: delivered, err: fmt.Errorf("read the next command of %s: %w", resource, err)}
	}
	id := commandID{c.Sequence, c.Key}
	if id != delivered {
		// If an earlier command waits under another name of the same resource, that name goes first.
		ahead, err := r.nameAhead(ctx, c)
		if err != nil {
			return r.fail(ctx, c, fmt.Errorf("look for earlier commands under other names: %w", err))
		}
		if ahead != "" {
			return outcome{resource: resource, ahead: ahead}
		}
		err = r.checkNotBypassed(ctx, c, lastSent)
		if err == nil {
			err = r.send(ctx, c)
		}
		if err != nil {
			return r.fail(ctx, c, err)
		}
	}
	err = r.runGuarded(ctx, func(ctx context.Context, tx *sql.Tx) error { return r.remove(ctx, tx, c) })
	if err == nil {
		return outcome{resource: resource}
	}
	if isTokenRefusal(err) {
		return outcome{resource: resource, fatal: true, err: err}
	}
	// The command was sent, but is still in the table. Store that problem, unless Run is stopping.
	o := outcome{resource: resource, err: err}
	if ctx.Err() == nil {
		o = r.fail(ctx, c, fmt.Errorf("it was sent, but removing it from fencepost_outbox failed: %w", err))
	}
	o.delivered = id
	o.fatal = o.fatal || lacksPrivilege(err)
	return o
}

// fail stores problem in the command's row, and returns the outcome of the failed turn.
func (r *run) fail(ctx context.Context, c Command, problem error) outcome {
	err := r.runGuarded(ctx, func(ctx context.Context, tx *sql.Tx) error { return r.storeProblem(ctx, tx, c, problem) })
	if isTokenRefusal(err) {
		return outcome{resource: c.Resource, fatal: true, err: err}
	}
	if err != nil {
		problem = fmt.Errorf("%w (storing this problem failed, too: %w)", problem, err)
	}
	return outcome{resource: c.Resource, err: fmt.Errorf("command %d of %s: %w", c.Sequence, c.Resource, problem)}
}

// isTokenRefusal reports whether the guard has refused a token.
func isTokenRefusal(err error) bool {
	return errors.Is(err, guard.ErrStale) || errors.Is(err, guard.ErrWrongLease)
}

// send calls Send with the timeout. It turns a panic into an error, so that only this resource is blocked.
func (r *run) send(ctx context.Context, c Command) (err error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			r.log.Error("sending a command panicked", "resource", c.Resource, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return r.Send(ctx, c)
}

// oldestCommand returns the oldest command of a resource, and the token of its last sent command (zero if there is
// none).
func (r *run) oldestCommand(ctx context.Context, resource string) (c Command, lastSent guard.Token, err error) {
	c.Resource = resource
	err = r.DB.SQL.QueryRowContext(ctx, r.withPlaceholders(`SELECT o.sequence, o.id, o.lease, o.token, o.body, o.attempts, COALESCE(s.lease, ''), COALESCE(s.token, 0)
		FROM fencepost_outbox o LEFT JOIN fencepost_outbox_sent s ON s.resource = o.resource
		WHERE o.resource = ? ORDER BY o.sequence LIMIT 1`), resource).
		Scan(&c.Sequence, &c.Key, &c.Token.Lease, &c.Token.Number, &c.Body, &c.Attempts, &lastSent.Lease, &lastSent.Number)
	return c, lastSent, err
}

package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"time"

	"fencepost/guard"
)

// Self is the resource that dispatchers guard: the outbox itself.
const Self = "fencepost_outbox"

const (
	firstPause = 100 * time.Millisecond
	maxPause   = time.Minute
	// atATime is how many resources are sent for at the same time.
	atATime = 16
	// noteBound is how long a dispatcher tries to write down what became of a command.
	noteBound = 10 * time.Second
	notePause = 20 * time.Millisecond
)

// ErrBypassed is the problem of a command with an older token than the one before it. Whoever
// added it has not called the guard. It blocks its resource until somebody skips it.
var ErrBypassed = errors.New("its token is older than that of the command before it: it was added without the guard")

// A Dispatcher sends the commands of an outbox.
type Dispatcher struct {
	Outbox
	// Send carries out a command. If it fails, or Timeout is over, the same command is sent
	// again, later and later, and those behind it wait. No error of it stops other resources, not
	// even a guard.ErrStale. It has to return when its context ends.
	// The receiver should ignore a Sequence that is not greater than the last one of its resource.
	Send    func(context.Context, Command) error
	Timeout time.Duration // of one Send; 0: 30 s
	Poll    time.Duration // how often it looks for new commands; 0: 200 ms
	Logger  *slog.Logger  // nil: none
}

// Run sends commands until ctx ends. Run it under a lease, with the lease's context and token:
// a dispatcher that has lost its lease can still send what it was sending, but change nothing
// in the outbox. Run then returns a *guard.RefusedError. It also fails if it can't read the
// outbox when it starts.
func (d *Dispatcher) Run(ctx context.Context, t guard.Token) error {
	if err := d.DB.Fence(ctx, Self, t); err != nil {
		return err
	}
	r := &run{
		Dispatcher: d, token: t, log: d.Logger, ended: make(chan outcome), retries: make(map[string]retry),
		inLine: make(map[string]bool), timeout: cmp.Or(max(d.Timeout, 0), 30*time.Second),
	}
	if r.log == nil {
		r.log = slog.New(slog.DiscardHandler)
	}
	return r.loop(ctx, cmp.Or(max(d.Poll, 0), 200*time.Millisecond))
}

type run struct {
	*Dispatcher
	token   guard.Token
	timeout time.Duration
	log     *slog.Logger
	ended   chan outcome
	// Used by loop only. Resources take turns, with one command each, so busy ones starve nobody.
	queue   []string
	inLine  map[string]bool // resources that are queued or being sent for
	sending int
	retries map[string]retry
}

type retry struct {
	at    time.Time
	pause time.Duration
}

// An outcome says how the turn of a resource ended.
type outcome struct {
	resource string
	empty    bool  // there was nothing to send
	deposed  bool  // the outbox has refused the dispatcher's token
	err      error // may be a receiver's refusal, which concerns this resource only
}

func (r *run) loop(ctx context.Context, poll time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for range r.sending {
			<-r.ended
		}
	}()
	if err := r.enqueue(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("read the outbox: %w", err))
	}
	t := time.NewTicker(poll)
	defer t.Stop()
	for {
		for ; len(r.queue) > 0 && r.sending < atATime; r.sending++ {
			resource := r.queue[0]
			r.queue = r.queue[1:]
			go func() { r.ended <- r.turn(ctx, resource) }()
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-t.C:
			if err := r.enqueue(ctx); err != nil && ctx.Err() == nil {
				r.log.Warn("the outbox can't be read", "error", err)
			}
			t.Reset(poll) // from now, or a slow query would leave no time to send
		case o := <-r.ended:
			if r.sending--; o.deposed {
				return o.err
			}
			r.settle(ctx, o)
		}
	}
}

// enqueue lines up the resources with commands that are due.
func (r *run) enqueue(ctx context.Context) error {
	waiting, err := r.waiting(ctx)
	if err != nil {
		return err
	}
	retries := make(map[string]retry) // without those whose commands were skipped
	for _, resource := range waiting {
		next, failed := r.retries[resource]
		if failed {
			retries[resource] = next
		}
		if !r.inLine[resource] && !time.Now().Before(next.at) {
			r.inLine[resource] = true
			r.queue = append(r.queue, resource)
		}
	}
	r.retries = retries
	return nil
}

// settle plans the next turn of a resource.
func (r *run) settle(ctx context.Context, o outcome) {
	if o.err == nil {
		delete(r.retries, o.resource)
	} else if ctx.Err() == nil {
		pause := min(max(firstPause, 2*r.retries[o.resource].pause), maxPause)
		r.retries[o.resource] = retry{time.Now().Add(pause), pause}
		r.log.Warn("a command was not sent", "resource", o.resource, "again_in", pause, "error", o.err)
	}
	if o.err == nil && !o.empty {
		r.queue = append(r.queue, o.resource)
	} else {
		delete(r.inLine, o.resource)
	}
}

// waiting are the resources with commands.
func (r *run) waiting(ctx context.Context) (resources []string, err error) {
	rows, err := r.DB.SQL.QueryContext(ctx, "SELECT DISTINCT resource FROM fencepost_outbox")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var s string
		if err := rows.Scan(&s); err != nil {
			return nil, err
		}
		resources = append(resources, s)
	}
	return resources, rows.Err()
}

// turn sends the oldest command of a resource.
func (r *run) turn(ctx context.Context, resource string) outcome {
	c, sent, err := r.first(ctx, resource)
	if errors.Is(err, sql.ErrNoRows) {
		return outcome{resource: resource, empty: true}
	}
	if err != nil {
		return outcome{resource: resource, err: fmt.Errorf("read the next command of %s: %w", resource, err)}
	}
	if c.Token.Lease == sent.Lease && c.Token.Number < sent.Number {
		err = ErrBypassed
	} else {
		err = r.send(ctx, c)
	}
	if noted := r.note(ctx, c, err); noted != nil {
		return outcome{resource: resource, err: noted, deposed: refused(noted)}
	}
	if err != nil {
		err = fmt.Errorf("command %d of %s: %w", c.Sequence, resource, err)
	}
	return outcome{resource: resource, err: err}
}

func refused(err error) bool {
	return errors.Is(err, guard.ErrStale) || errors.Is(err, guard.ErrWrongLease)
}

func (r *run) send(ctx context.Context, c Command) (err error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	defer func() {
		if p := recover(); p != nil { // only this resource has to wait
			r.log.Error("sending a command panicked", "resource", c.Resource, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return r.Send(ctx, c)
}

// first is the oldest command of a resource, and the token of the last one that was sent.
func (r *run) first(ctx context.Context, resource string) (c Command, sent guard.Token, err error) {
	c.Resource = resource
	err = r.DB.SQL.QueryRowContext(ctx, r.q(`SELECT o.sequence, o.id, o.lease, o.token, o.body, o.attempts, COALESCE(s.lease, ''), COALESCE(s.token, 0)
		FROM fencepost_outbox o LEFT JOIN fencepost_outbox_sent s ON s.resource = o.resource
		WHERE o.resource = ? ORDER BY o.sequence LIMIT 1`), resource).
		Scan(&c.Sequence, &c.Key, &c.Token.Lease, &c.Token.Number, &c.Body, &c.Attempts, &sent.Lease, &sent.Number)
	return c, sent, err
}

// note removes a command that was sent, or writes down why it was not. It tries for a while, also
// when the run ends: a command that stays would be sent again.
func (r *run) note(ctx context.Context, c Command, failed error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteBound)
	defer cancel()
	for {
		err := r.noteOnce(ctx, c, failed)
		if err == nil || refused(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(notePause):
		}
	}
}

func (r *run) noteOnce(ctx context.Context, c Command, failed error) error {
	return r.DB.Do(ctx, Self, r.token, func(tx *sql.Tx) error {
		if failed != nil {
			_, err := tx.ExecContext(ctx, r.q("UPDATE fencepost_outbox SET attempts = attempts + 1, problem = ? WHERE resource = ? AND sequence = ?"),
				strings.ToValidUTF8(strings.ReplaceAll(fmt.Sprintf("%.1000s", failed), "\x00", "?"), "?"), c.Resource, c.Sequence)
			return err
		}
		if _, err := tx.ExecContext(ctx, r.q("DELETE FROM fencepost_outbox WHERE resource = ? AND sequence = ?"), c.Resource, c.Sequence); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, r.upsert("fencepost_outbox_sent (resource, lease, token) VALUES (?, ?, ?)", "lease = ?, token = ?"),
			c.Resource, c.Token.Lease, c.Token.Number, c.Token.Lease, c.Token.Number)
		return err
	})
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/guard"
)

type step struct {
	Op           string
	Name         string
	TTL          float64
	Slots        uint64
	Resources    []string
	ReadOnly     bool `json:"read_only"`
	Serializable bool
	Label        string
	Text         string
	Times        int
	Unrelated    bool
	URL          string
	Steps        []step
}

// A session is a pool, a handle or a transaction. Where the library allows it, it passes no context.
type session interface {
	// transaction runs body in a transaction, or in a savepoint if the session is one.
	transaction(options step, body func(session) error) error
	write(label string, token uint64) error
	read() error
	exec(text string) error
	query(text string) (string, error)
}

// A handle is a pool, or what the adapter makes of one.
type handle interface {
	session
	bind(lease *client.Lease, resources []string) (handle, error)
	close()
}

type failure struct {
	Kind    string `json:"kind"`
	Refusal string `json:"refusal"`
	Message string `json:"message"`
}

type answer struct {
	Errors map[string]failure `json:"errors"`
	Values map[string]string  `json:"values"`
}

// A run is one job.
type run struct {
	client *client.Client
	pool   handle
	tasks  sync.WaitGroup

	mu     sync.Mutex // guards what follows
	answer answer
	done   map[string]chan struct{} // closed when the task of that name has ended
}

// A place is what the enclosing steps have given to a step.
type place struct {
	*run
	lease   *client.Lease
	handle  handle
	session session // the handle, or a transaction
}

var errPlanned = errors.New("the planned failure")

func carryOut(ctx context.Context, c *client.Client, pool handle, steps []step) answer {
	r := &run{
		client: c,
		pool:   pool,
		answer: answer{Errors: map[string]failure{}, Values: map[string]string{}},
		done:   map[string]chan struct{}{},
	}
	r.record("uncaught", place{run: r}.using(pool).all(ctx, steps))
	r.tasks.Wait()
	return r.answer
}

func (p place) using(h handle) place {
	p.handle = h
	p.session = h
	return p
}

func (p place) all(ctx context.Context, steps []step) error {
	for _, s := range steps {
		if err := p.one(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (p place) one(ctx context.Context, s step) error {
	switch s.Op {
	case "lease":
		return p.hold(ctx, s)
	case "fenced":
		fenced, err := p.handle.bind(p.lease, s.Resources)
		if err != nil {
			return err
		}
		defer fenced.close()
		return p.using(fenced).all(ctx, s.Steps)
	case "unfenced":
		return p.using(p.pool).all(ctx, s.Steps)
	case "transaction", "savepoint":
		return p.session.transaction(s, func(tx session) error {
			p.session = tx
			return p.all(ctx, s.Steps)
		})
	case "write":
		if p.lease == nil {
			return p.session.write(s.Label, 0)
		}
		return p.session.write(s.Label, p.lease.Token())
	case "read":
		return p.session.read()
	case "sql":
		return p.raw(s)
	case "check":
		return p.lease.Err()
	case "fail":
		return errPlanned
	case "try":
		p.record(s.Name, p.all(ctx, s.Steps))
		return nil
	case "repeat":
		return p.repeat(ctx, s)
	case "spawn":
		p.spawn(ctx, s)
		return nil
	case "join":
		p.join(s.Name)
		return nil
	case "call":
		return call(s.URL)
	}
	return fmt.Errorf("unknown op %q", s.Op)
}

func (p place) hold(ctx context.Context, s step) error {
	options := []client.AcquireOption{client.TTL(time.Duration(s.TTL * float64(time.Second))), client.Wait(10 * time.Minute)}
	if s.Slots > 0 {
		options = append(options, client.Slots(s.Slots))
	}
	return p.client.Do(ctx, s.Name, func(_ context.Context, lease *client.Lease) error {
		p.lease = lease
		return p.all(ctx, s.Steps)
	}, options...)
}

func (p place) raw(s step) error {
	if s.Name == "" {
		return p.session.exec(s.Text)
	}
	value, err := p.session.query(s.Text)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answer.Values[s.Name] = value
	return nil
}

func (p place) repeat(ctx context.Context, s step) error {
	for range s.Times {
		if err := p.all(ctx, s.Steps); err != nil {
			return err
		}
	}
	return nil
}

func (p place) spawn(ctx context.Context, s step) {
	task := p.using(p.handle)
	if s.Unrelated {
		task = place{run: p.run}.using(p.pool)
	}
	done := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done[s.Name] = done
	p.tasks.Go(func() {
		defer close(done)
		p.record(s.Name, task.all(ctx, s.Steps))
	})
}

func (r *run) join(name string) {
	r.mu.Lock()
	done := r.done[name]
	r.mu.Unlock()
	<-done
}

func call(url string) error {
	response, err := http.Get(url)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func (r *run) record(name string, err error) {
	if err == nil {
		return
	}
	codes := map[error]string{guard.ErrStale: "LF001", guard.ErrWrongLease: "LF002", guard.ErrTokenRequired: "LF003"}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answer.Errors[name] = failure{Kind: kindOf(err), Refusal: codes[guard.Refusal(err)], Message: err.Error()}
}

func kindOf(err error) string {
	switch {
	case errors.Is(err, guard.ErrStale) && errors.Is(err, client.ErrLost):
		return "stale"
	case errors.Is(err, guard.ErrSetup):
		return "setup"
	case errors.Is(err, client.ErrLost):
		return "lost"
	case errors.Is(err, errPlanned):
		return "planned"
	}
	return "other"
}

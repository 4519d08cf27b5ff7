package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/stream"
)

// What a worker can be told to do.
const (
	doAcquire = "acquire"
	doPut     = "put"   // write what it is told, with its token and without another look at its lease
	doCheck   = "check" // look at its lease
	doRelease = "release"
	doSQL     = "change the table" // by a transaction, likewise without another look
)

// An order is a line to a worker's stdin, a reply one from its stdout.
type order struct {
	Do    string        `json:"do"`
	Value string        `json:"value,omitempty"`
	TTL   time.Duration `json:"ttl,omitempty"` // for doAcquire

	Database *demoDatabase `json:"database,omitempty"` // for doSQL
}

type reply struct {
	Token    uint64 `json:"token,omitempty"`
	Version  uint64 `json:"version,omitempty"`
	Held     bool   `json:"held,omitempty"`
	LeftMS   int64  `json:"left_ms,omitempty"` // until the worker itself gives the lease up
	Released bool   `json:"released,omitempty"`
	Status   int    `json:"status,omitempty"` // of a refusal
	Code     string `json:"code,omitempty"`
	Reason   string `json:"reason,omitempty"`
	Error    string `json:"error,omitempty"`
	Overdue  bool   `json:"overdue,omitempty"` // the lease's time is up by the worker's own clock
}

// Work is the process that A and B are: a program that uses the client package as any other
// would. It carries out the orders from stdin until that ends.
func Work(ctx context.Context, c *client.Client, name string, stdin io.Reader, stdout io.Writer) error {
	w := workerState{client: c, name: name}
	for in, out := json.NewDecoder(stdin), json.NewEncoder(stdout); ; {
		var o order
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("read what to do: %w", err)
		}
		if err := out.Encode(w.do(ctx, o)); err != nil {
			return err
		}
	}
}

// A workerState is what a worker process keeps between orders.
type workerState struct {
	client *client.Client
	name   string
	lease  *client.Lease
}

func (w *workerState) do(ctx context.Context, o order) (r reply) {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	var err error
	switch {
	case o.Do == doAcquire:
		if w.lease, err = w.acquire(ctx, o.TTL); err == nil {
			r.Token = w.lease.Token()
		}
	case w.lease == nil:
		err = errors.New("there is no lease yet")
	case o.Do == doPut:
		// Not by the lease's Guard, which looks at the clocks before it sends: A has
		// looked before it was stopped, and no look can be so late that nothing
		// comes after it.
		put, putErr := w.client.Put(ctx, demoKey, []byte(o.Value), client.Write{Token: w.lease.Token(), Lease: demoLease})
		if err = putErr; err == nil {
			r.Version = put.Version
		}
	case o.Do == doSQL:
		_, err = o.Database.run(ctx, o.Value)
	case o.Do == doCheck:
		r.Held = w.lease.Err() == nil
		r.LeftMS = time.Until(w.lease.Deadline()).Milliseconds()
	case o.Do == doRelease:
		r.Released = w.lease.Err() == nil
		err = w.lease.Release(ctx)
	default:
		err = fmt.Errorf("what is %q?", o.Do)
	}
	if w.lease != nil {
		var lost *client.LostError
		r.Overdue = errors.As(w.lease.Err(), &lost) && (lost.Reason == client.LostDeadline || time.Now().After(w.lease.Deadline()))
	}
	if refused, ok := errors.AsType[*client.Error](err); ok {
		r.Status, r.Code, r.Reason = refused.Status, string(refused.Code), refused.Reason
	}
	if err != nil {
		r.Error = err.Error()
	}
	return r
}

// acquire waits for the lease. If the machine is so slow that the grant arrives after its TTL, it tries again, until
// ctx is done.
func (w *workerState) acquire(ctx context.Context, ttl time.Duration) (*client.Lease, error) {
	for {
		l, err := w.client.Acquire(ctx, demoLease, client.Holder(w.name), client.TTL(ttl), client.Wait(demoTimeout))
		if !errors.Is(err, client.ErrLost) || ctx.Err() != nil {
			return l, err
		}
	}
}

// A worker is the demo's end of such a process. For one goroutine.
type worker struct {
	*child
	name    string
	orders  *json.Encoder
	replies *json.Decoder
	errs    strings.Builder // valid when it has exited

	keepsLease bool // the story needs its lease to last
}

func (c *cast) startWorker(name string) (*worker, error) {
	w := &worker{name: name}
	cmd := exec.Command(c.program, "demo", "worker", name, "--endpoints", strings.Join(c.urls, ","))
	cmd.Stderr = &w.errs
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	w.orders, w.replies = json.NewEncoder(in), json.NewDecoder(out)
	w.child, err = c.start(cmd)
	return w, err
}

func (w *worker) send(o order) error {
	if err := w.orders.Encode(o); err != nil {
		return fmt.Errorf("tell %s to %s: %w", w.name, o.Do, err)
	}
	return nil
}

func (w *worker) receive(ctx context.Context) (reply, error) {
	return stream.Interruptible(ctx, func() (r reply, err error) {
		if w.replies.Decode(&r) != nil {
			<-w.exited
			err = fmt.Errorf("%s has ended by itself: %s", w.name, &w.errs)
		}
		return r, err
	})
}

// wakeWith wakes a stopped worker, which finds this order waiting.
func (w *worker) wakeWith(ctx context.Context, o order) (reply, error) {
	if err := w.send(o); err != nil {
		return reply{}, err
	}
	if err := w.wake(); err != nil {
		return reply{}, err
	}
	return w.receive(ctx)
}

// takeOver starts B, which waits for the lease, and keeps it to the end of the story.
func (c *cast) takeOver(ctx context.Context) (b *worker, got reply, err error) {
	if b, err = c.startWorker("B"); err == nil {
		b.keepsLease = true
		got, err = b.must(ctx, order{Do: doAcquire, TTL: demoLongTTL})
	}
	return b, got, err
}

// must is an order that has to be carried out.
func (w *worker) must(ctx context.Context, o order) (reply, error) {
	if err := w.send(o); err != nil {
		return reply{}, err
	}
	r, err := w.receive(ctx)
	if err == nil && r.Overdue && w.keepsLease {
		return r, fmt.Errorf("no verdict: %s could not renew its lease for %s, as when a machine is suspended; run the demo again", w.name, demoLongTTL)
	}
	if err == nil && r.Error != "" {
		err = fmt.Errorf("%s could not %s: %s", w.name, o.Do, r.Error)
	}
	return r, err
}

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

// The workers A and B are separate processes, so that the demo can pause A with a signal. The demo sends a worker
// orders, and the worker answers each with a reply. Work is the worker's side of this, and the type worker is the
// demo's side.

// What a worker can be told to do.
const (
	doAcquire = "acquire"
	doPut     = "put"   // write Value to the key with the worker's token, without checking the lease first
	doCheck   = "check" // report whether the worker still holds its lease
	doRelease = "release"
	doSQL     = "change the table" // run Value as SQL, also without checking the lease first
)

// An order is one line of JSON on a worker's stdin.
type order struct {
	Do    string        `json:"do"`
	Value string        `json:"value,omitempty"`
	TTL   time.Duration `json:"ttl,omitempty"` // for doAcquire

	Database *demoDatabase `json:"database,omitempty"` // for doSQL
}

// A reply is one line of JSON on a worker's stdout: the result of an order.
type reply struct {
	Token    uint64 `json:"token,omitempty"`    // for doAcquire
	Version  uint64 `json:"version,omitempty"`  // for doPut: the key's new version
	Held     bool   `json:"held,omitempty"`     // for doCheck: whether the worker still holds its lease
	LeftMS   int64  `json:"left_ms,omitempty"`  // for doCheck: the time until the worker counts its lease as lost
	Released bool   `json:"released,omitempty"` // for doRelease: whether the worker held its lease until then
	Status   int    `json:"status,omitempty"`   // Status, Code and Reason are set if the cluster refused the request
	Code     string `json:"code,omitempty"`
	Reason   string `json:"reason,omitempty"`
	Error    string `json:"error,omitempty"`   // why the order failed; "" if it succeeded
	Overdue  bool   `json:"overdue,omitempty"` // the lease's deadline has passed by the worker's own clock
}

// Work is the main function of a worker process. It uses the client package as any program would. It carries out the
// orders from stdin until stdin is closed.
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
		// This deliberately passes the bare token, and not w.lease.Guard, with which the client would check the lease's
		// deadline before sending. The story is that A checked its lease just before it was paused. However late a
		// program checks, a pause can still come between the check and the write.
		put, putErr := w.client.Put(ctx, demoKey, []byte(o.Value), client.Write{Token: w.lease.Token(), Lease: demoLease})
		err = putErr
		if err == nil {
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
		// The lease is overdue if it is lost, and its deadline either caused the loss or has passed since.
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

// A worker is the demo's handle on a worker process. It is not safe for concurrent use.
type worker struct {
	*child  // the process, which can be stopped and woken
	name    string
	orders  *json.Encoder
	replies *json.Decoder
	errs    strings.Builder // the process's stderr; read it only after the process has exited

	// keepsLease is true for B, which the story needs to hold its lease to the end. If B's deadline passes, the demo
	// can't judge the promises, so it fails with "no verdict".
	keepsLease bool
}

// startWorker starts a worker process that connects to the demo's servers.
func (ps *processes) startWorker(name string) (*worker, error) {
	w := &worker{name: name}
	cmd := exec.Command(ps.program, "demo", "worker", name, "--endpoints", strings.Join(ps.urls, ","))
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
	w.child, err = ps.start(cmd)
	return w, err
}

func (w *worker) send(o order) error {
	if err := w.orders.Encode(o); err != nil {
		return fmt.Errorf("tell %s to %s: %w", w.name, o.Do, err)
	}
	return nil
}

// receive waits for the worker's next reply. It returns early if ctx is done.
func (w *worker) receive(ctx context.Context) (reply, error) {
	return stream.Interruptible(ctx, func() (r reply, err error) {
		if w.replies.Decode(&r) != nil {
			<-w.exited
			err = fmt.Errorf("%s has ended by itself: %s", w.name, &w.errs)
		}
		return r, err
	})
}

// wakeWith sends an order to a stopped worker, wakes the worker, and returns its reply.
func (w *worker) wakeWith(ctx context.Context, o order) (reply, error) {
	if err := w.send(o); err != nil {
		return reply{}, err
	}
	if err := w.wake(); err != nil {
		return reply{}, err
	}
	return w.receive(ctx)
}

// startBAndAwaitLease starts worker B, and waits until B has acquired the lease. B keeps it to the end of the story.
func (ps *processes) startBAndAwaitLease(ctx context.Context) (b *worker, got reply, err error) {
	if b, err = ps.startWorker("B"); err == nil {
		b.keepsLease = true
		got, err = b.carryOut(ctx, order{Do: doAcquire, TTL: demoLongTTL})
	}
	return b, got, err
}

// carryOut sends an order, and returns the reply. If the order has failed, it also returns an error.
func (w *worker) carryOut(ctx context.Context, o order) (reply, error) {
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

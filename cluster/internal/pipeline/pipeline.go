// Package pipeline keeps several of Raft's appends (AppendEntries requests) in flight to one follower.
//
// Each append is an ordinary exchange of request and answer on a connection of its own, so it may overtake others. The
// follower puts the appends in order, so the success of one also acknowledges all earlier ones.
//
// This package replaces the library's pipeline, which can deadlock after a refused append (hashicorp/raft#612).
package pipeline

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// Depth is how many appends may be in flight.
	Depth = 32
	// MaxBytes limits the size of the entries in flight. Beyond it, the next append waits for an answer.
	MaxBytes = 1 << 20
	// skipPause is the delay after an empty append is skipped as unnecessary (see begin). Without it, a leadership
	// transfer, which sends empty appends in a loop, would spin.
	skipPause = time.Millisecond
)

var (
	errRefused    = errors.New("the follower refused an append")
	errUnsuitable = errors.New("appends to this follower no longer overlap")
)

// A Follower is the other end of a pipeline.
type Follower interface {
	// Append sends one append, and waits for its answer. Several calls run concurrently. overlaps says whether an
	// earlier append is still in flight.
	Append(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, overlaps bool) error
	// Acknowledged is called with each successful append, just before Raft gets its answer.
	Acknowledged(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, took time.Duration, overlapped bool)
	// Gap returns the minimum time between two appends with new entries. Zero ends the pipeline.
	Gap() time.Duration
}

// A Pipeline implements raft.AppendPipeline. It ends at the first error or refusal, and Raft then
// goes on with single appends. One goroutine calls AppendEntries and Close.
type Pipeline struct {
	follower Follower
	// An exchange is one append with its answer. Exchanges are numbered from 1, in the order of sending.
	finished chan *exchange         // passes exchanges from send to collect; has room for all in flight
	answers  chan raft.AppendFuture // read by Raft; unbuffered, so no answer is left in it when the pipeline ends
	changed  chan struct{}          // signalled when an exchange ends or the pipeline fails; has a buffer of one
	closed   chan struct{}
	close    func()
	wg       sync.WaitGroup

	mu         sync.Mutex // guards what follows
	err        error      // the first error, which ends the pipeline
	sent       uint64     // the number of the latest exchange
	inFlight   int
	announcing bool // an append with a commit index is in flight
	bytes      int  // the size of the entries in flight
}

// New starts a pipeline. The caller must close it.
func New(follower Follower) *Pipeline {
	p := &Pipeline{
		follower: follower,
		finished: make(chan *exchange, Depth),
		answers:  make(chan raft.AppendFuture),
		changed:  make(chan struct{}, 1),
		closed:   make(chan struct{}),
	}
	p.close = sync.OnceFunc(func() { close(p.closed) })
	p.wg.Go(p.collect)
	return p
}

// Consumer returns the channel of answers. It leaves out the success of an append if a later append with entries has
// already succeeded.
func (p *Pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// AppendEntries sends an append immediately, and then blocks until the next append may follow. Raft reads the next
// append's entries only after this call returns, so under load the batches stay large.
func (p *Pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	x := &exchange{args: *args, resp: resp, start: time.Now(), done: make(chan struct{})}
	if p.begin(x) {
		p.wg.Go(func() { p.send(x) })
		p.pace(len(args.Entries) > 0)
	} else {
		// The append is skipped. Pause, but only while other appends are in flight.
		close(x.done)
		p.wait(time.After(skipPause), p.isIdleLocked)
	}
	var noTimeout <-chan time.Time
	p.wait(noTimeout, p.mayReturnLocked)
	p.mu.Lock()
	defer p.mu.Unlock()
	return x, p.err
}

// pace waits for the follower's Gap after an append with entries, to leave the follower time for its flush. The wait
// ends early if all appends are answered. If the Gap is zero, pace ends the pipeline.
func (p *Pipeline) pace(hasEntries bool) {
	switch gap := p.follower.Gap(); {
	case gap == 0:
		p.fail(errUnsuitable)
	case hasEntries:
		p.wait(time.After(gap), p.isIdleLocked)
	}
}

// begin decides whether an append should be sent, and if so counts it as in flight. An append is skipped if the
// pipeline has failed. An empty append only serves to carry the commit index, so it is also skipped while another
// append is carrying one.
//
// Only one append in flight carries a commit index, so begin clears it in the others. A follower works out how far it
// lags behind on the assumption that each commit index was sent after the previous one had arrived.
func (p *Pipeline) begin(x *exchange) (needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil || p.announcing && len(x.args.Entries) == 0 {
		return false
	}
	x.announces = !p.announcing // x carries the commit index unless another append does
	if !x.announces {
		x.args.LeaderCommitIndex = 0
	}
	x.overlaps = p.inFlight > 0
	p.announcing = true
	p.inFlight++
	p.bytes += Bytes(&x.args)
	p.sent++
	x.number = p.sent
	return true
}

func (p *Pipeline) send(x *exchange) {
	x.err = p.follower.Append(&x.args, x.resp, x.overlaps)
	close(x.done)
	p.finished <- x
}

// collect passes the answers to Raft, until the pipeline is closed. Raft stops reading at a refusal, so a refusal is
// passed on last, when no append is in flight. An exchange that ended with an error is never passed on, because Raft
// would mistake it for an answer. AppendEntries returns the error instead.
func (p *Pipeline) collect() {
	var delivered uint64  // the number of the latest exchange with entries whose success Raft has got
	var failure *exchange // the latest exchange that failed or was refused
	for {
		select {
		case <-p.closed:
			return
		case x := <-p.finished:
			switch err := x.failure(); {
			case err != nil:
				failure = x
				p.fail(err)
			case x.number > delivered: // a success that no later success has already covered
				if len(x.args.Entries) > 0 { // Raft commits nothing for the success of an empty append
					delivered = x.number
				}
				p.follower.Acknowledged(&x.args, x.resp, time.Since(x.start), x.overlaps)
				p.deliver(x)
			}
			idle := p.end(x)
			refused := failure != nil && failure.err == nil
			if idle && refused {
				p.deliver(failure)
			}
		}
	}
}

func (p *Pipeline) deliver(x *exchange) {
	select {
	case p.answers <- x:
	case <-p.closed:
	}
}

// end stops counting an exchange as in flight, and reports whether none is left in flight.
func (p *Pipeline) end(x *exchange) (idle bool) {
	defer await.Signal(p.changed)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight--
	p.bytes -= Bytes(&x.args)
	if x.announces {
		p.announcing = false
	}
	return p.isIdleLocked()
}

func (p *Pipeline) fail(err error) {
	defer await.Signal(p.changed)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil {
		p.err = err
	}
}

func (p *Pipeline) isIdleLocked() bool { return p.inFlight == 0 }

// mayReturnLocked reports whether AppendEntries may return to Raft. Normally it may once there is room for another
// append. After an error, it must wait for all appends in flight, because Raft stops reading answers when it gets the
// error. Raft would then resend entries that the follower has already stored, and they would wait for another flush.
func (p *Pipeline) mayReturnLocked() bool {
	if p.err != nil {
		return p.isIdleLocked()
	}
	return p.inFlight < Depth && p.bytes <= MaxBytes
}

// wait returns once a condition holds, the timeout has passed, or the pipeline is closed.
func (p *Pipeline) wait(timeout <-chan time.Time, conditionLocked func() bool) {
	for {
		p.mu.Lock()
		holds := conditionLocked()
		p.mu.Unlock()
		if holds {
			return
		}
		select {
		case <-p.changed:
		case <-timeout:
			return
		case <-p.closed:
			return
		}
	}
}

// Close waits for the appends in flight, so that none overlaps what Raft sends next.
func (p *Pipeline) Close() error {
	p.fail(raft.ErrPipelineShutdown)
	p.close()
	p.wg.Wait()
	return nil
}

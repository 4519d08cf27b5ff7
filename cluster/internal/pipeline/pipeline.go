// Package pipeline keeps several of Raft's appends in flight to one follower.
//
// Each append is an ordinary exchange on a connection of its own, so it may overtake others. The
// follower puts them in order, and a success covers all earlier appends.
//
// The library's pipeline can deadlock after a refused append (hashicorp/raft#612).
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
	// MaxBytes limits the entries in flight. Beyond it, the next append waits for an answer.
	MaxBytes = 1 << 20
	// skipPause follows an empty append that is left out. A leadership transfer asks for those in a loop.
	skipPause = time.Millisecond
)

var (
	errRefused    = errors.New("the follower refused an append")
	errUnsuitable = errors.New("appends to this follower no longer overlap")
)

// A Follower is the other end of a pipeline.
type Follower interface {
	// Append sends one append, and waits for its answer. Several run at once.
	Append(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, overlaps bool) error
	// Acknowledged gets each success that Raft is about to get.
	Acknowledged(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, took time.Duration, overlapped bool)
	// Gap is the least time between two appends with new entries. Zero ends the pipeline.
	Gap() time.Duration
}

// A Pipeline implements raft.AppendPipeline. It ends at the first error or refusal, and Raft then
// goes on with single appends. One goroutine calls AppendEntries and Close.
type Pipeline struct {
	follower Follower
	finished chan *exchange         // has room for all that are in flight
	answers  chan raft.AppendFuture // unbuffered, so Raft has an answer before the pipeline can end
	changed  chan struct{}          // buffer of one: an exchange has ended
	closed   chan struct{}
	close    func()
	wg       sync.WaitGroup

	mu         sync.Mutex // guards what follows
	err        error
	sent       uint64 // the number of the latest exchange
	inFlight   int
	announcing bool // an append with a commit index is in flight
	bytes      int  // of the entries in flight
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

// Consumer delivers the answers. It leaves out those that the success of later entries has covered.
func (p *Pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// AppendEntries sends at once, and then blocks until the next append may follow. Raft reads that
// one's entries afterwards, so under load the batches stay large.
func (p *Pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	x := &exchange{args: *args, resp: resp, start: time.Now(), done: make(chan struct{})}
	if p.begin(x) {
		p.wg.Go(func() { p.send(x) })
		p.pace(len(args.Entries) > 0)
	} else {
		close(x.done)
		p.wait(time.After(skipPause), p.isIdleLocked)
	}
	p.wait(nil, p.mayReturnLocked)
	p.mu.Lock()
	defer p.mu.Unlock()
	return x, p.err
}

// pace leaves the follower the time for a flush.
func (p *Pipeline) pace(flushes bool) {
	switch gap := p.follower.Gap(); {
	case gap == 0:
		p.fail(errUnsuitable)
	case flushes:
		p.wait(time.After(gap), p.isIdleLocked)
	}
}

// begin completes the request of an exchange, and counts it as in flight if it is needed.
//
// Only one append in flight has a commit index. A follower computes its lag on the assumption that
// each commit index was sent after the one before it had arrived.
func (p *Pipeline) begin(x *exchange) (needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil || p.announcing && len(x.args.Entries) == 0 {
		return false
	}
	x.announces = !p.announcing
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

// collect passes answers to Raft. Raft stops reading at a refusal, so that comes last.
// It would take an error for an answer, so only AppendEntries returns those.
func (p *Pipeline) collect() {
	var delivered uint64
	var failure *exchange
	for {
		select {
		case <-p.closed:
			return
		case x := <-p.finished:
			switch err := x.failure(); {
			case err != nil:
				failure = x
				p.fail(err)
			case x.number > delivered:
				if len(x.args.Entries) > 0 { // Raft commits nothing for the success of an empty append
					delivered = x.number
				}
				p.follower.Acknowledged(&x.args, x.resp, time.Since(x.start), x.overlaps)
				p.deliver(x)
			}
			idle := p.end(x)
			if idle && failure != nil && failure.err == nil {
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

// end takes an exchange out of those in flight, and reports whether it was the last.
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

// mayReturnLocked holds an error back while appends are in flight. Raft would stop reading their
// answers, and entries that the follower has stored would wait for another flush.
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

package client

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// directBytes fit into an empty socket, so that to write them does not block.
	directBytes = 2 << 10
	// pipelineIdle is how long a pipeline is kept without use. Nodes and proxies wait longer.
	pipelineIdle = 50 * time.Second
)

var (
	errNoAnswer = fmt.Errorf("no answer on the stream: %w", context.DeadlineExceeded)
	// errNotTaken says that a node has ended the stream before it took the operation.
	errNotTaken = errors.New("the node has ended the stream")
)

// A pipeline is the client's end of a stream of operations: it sends lines, and gives each answer to
// whoever waits for it. It is safe for concurrent use.
type pipeline struct {
	conn    io.ReadWriteCloser
	patient time.Duration // for each answer
	node    string        // as the node has said in its headers
	leader  string
	shown   credentials   // when it was opened
	wake    chan struct{} // buffer of one: there is something to write; closed at the end

	mu      sync.Mutex // guards what follows; never held over I/O
	lastID  uint64
	pending map[uint64]*pending
	units   int // of those that are not overdue
	unsent  []byte
	writing bool
	used    time.Time
	watch   *time.Timer // for overdue answers
	retired bool        // it takes no more, and ends when all is answered or overdue
	ended   bool
}

// pending is an operation that has been sent. Its fields are set before done gets a value.
type pending struct {
	done   chan struct{} // buffer of one
	sent   time.Time
	units  int // 0: it is overdue
	answer wire.StreamAnswer
	err    error // in place of an answer

	gaveUp bool   // nobody waits for it
	late   func() // is called if it succeeds nevertheless; may be nil
}

func newPipeline(conn io.ReadWriteCloser, patient time.Duration, h http.Header) *pipeline {
	p := &pipeline{
		conn: conn, patient: patient, node: h.Get(wire.HeaderNode), leader: h.Get(wire.HeaderLeader),
		wake: make(chan struct{}, 1), pending: map[uint64]*pending{}, used: time.Now(),
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watch = time.AfterFunc(patient, p.check)
	return p
}

// run reads and writes until the pipeline has ended.
func (p *pipeline) run() {
	var writer sync.WaitGroup
	writer.Go(func() {
		for range p.wake {
			runtime.Gosched() // let those join that the same read has answered
			p.flush()
		}
	})
	p.end(p.read())
	writer.Wait()
}

// send sends a request, which has no id yet. It returns nil if the pipeline has not taken it: what
// the node would not read at once is better off as a plain request, under admission control.
func (p *pipeline) send(q *wire.StreamRequest, now time.Time, late func()) *pending {
	p.mu.Lock()
	if p.retired || p.units >= wire.MaxStreamUnits {
		p.mu.Unlock()
		return nil
	}
	p.lastID++
	q.ID = p.lastID
	lines := appendRequest(p.unsent, q)
	size := len(lines) - len(p.unsent)
	if size > wire.MaxStreamLine {
		p.mu.Unlock()
		return nil
	}
	op := &pending{done: make(chan struct{}, 1), sent: now, units: 1 + size/wire.StreamUnitBytes, late: late}
	p.units += op.units
	p.unsent, p.pending[q.ID], p.used = lines, op, now
	// A write that blocks must not keep the caller beyond its context. With all else answered, the socket is empty.
	direct := !p.writing && len(p.pending) == 1 && len(lines) <= directBytes
	if !p.writing && !direct {
		p.wake <- struct{}{}
	}
	if p.writing = true; !direct {
		p.mu.Unlock()
		return op
	}
	p.unsent = nil
	p.mu.Unlock()
	p.write(lines)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writing = len(p.unsent) > 0 && !p.ended; p.writing {
		p.wake <- struct{}{}
	} else {
		p.unsent = lines[:0]
	}
	return op
}

// flush writes until nothing is unsent. It takes over from whoever has set writing.
func (p *pipeline) flush() {
	var spare []byte
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.unsent) > 0 {
		spare, p.unsent = p.unsent, spare[:0]
		p.mu.Unlock()
		p.write(spare)
		p.mu.Lock()
	}
	if p.writing = false; cap(spare) > cap(p.unsent) {
		p.unsent = spare[:0]
	}
}

// write leaves a failure to the reader, which may yet get the node's last line.
func (p *pipeline) write(b []byte) {
	if _, err := p.conn.Write(b); err != nil {
		p.retire()
	}
}

// read delivers answers, and returns why there are no more.
func (p *pipeline) read() error {
	lines := bufio.NewScanner(p.conn)
	lines.Buffer(nil, maxStreamLine)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) { return bufio.ScanLines(data, false) }) // only whole ones
	for lines.Scan() {
		a, err := parseAnswer(lines.Bytes())
		switch {
		case err != nil:
			return fmt.Errorf("answer is not the API's: %w", err)
		case a.ID == 0:
			return errNotTaken
		}
		p.mu.Lock()
		op := p.pending[a.ID]
		if op == nil {
			p.mu.Unlock()
			return fmt.Errorf("answer is not the API's: no request has the id %d", a.ID)
		}
		delete(p.pending, a.ID)
		p.units -= op.units
		drained := p.retired && p.units == 0
		p.mu.Unlock()
		if !op.gaveUp {
			op.answer = a
			op.done <- struct{}{}
		} else if op.late != nil && a.Problem == nil {
			op.late()
		}
		if drained {
			break
		}
	}
	return fmt.Errorf("the stream broke: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

// check fails the operations that are overdue, and retires a pipeline that has any, or is idle.
func (p *pipeline) check() {
	p.mu.Lock()
	next := p.patient
	retire := time.Since(p.used) >= pipelineIdle
	for _, op := range p.pending {
		if left := p.patient - time.Since(op.sent); left > 0 {
			next = min(next, left)
			continue
		}
		p.units, op.units, retire = p.units-op.units, 0, true
		op.fail(errNoAnswer)
	}
	if !p.ended {
		p.watch.Reset(next)
	}
	p.mu.Unlock()
	if retire {
		p.retire()
	}
}

// giveUp says that nobody waits for a request any more. False: its done has a value, or is about to.
func (p *pipeline) giveUp(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	op := p.pending[id]
	if op == nil || op.gaveUp {
		return false
	}
	op.gaveUp = true
	return true
}

// fail ends the wait for an answer. The caller has the pipeline's lock.
func (op *pending) fail(why error) {
	if !op.gaveUp {
		op.gaveUp, op.err = true, why
		op.done <- struct{}{}
	}
}

// retire lets the pipeline end when all is answered or overdue.
func (p *pipeline) retire() {
	p.mu.Lock()
	p.retired = true
	drained := p.units == 0
	p.mu.Unlock()
	if drained {
		p.end(nil)
	}
}

// usable says whether the pipeline still takes operations.
func (p *pipeline) usable() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.retired
}

// end closes the connection, and fails what is pending.
func (p *pipeline) end(why error) {
	p.mu.Lock()
	if p.ended {
		p.mu.Unlock()
		return
	}
	p.ended, p.retired = true, true
	p.watch.Stop()
	close(p.wake)
	for _, op := range p.pending {
		op.fail(why)
	}
	p.mu.Unlock()
	p.conn.Close()
}

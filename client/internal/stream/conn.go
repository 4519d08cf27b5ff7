// Package stream carries many short operations on one connection. It is the client's end of the
// protocol in docs/reference/stream.md.
package stream

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"fencepost/client/internal/clock"
	"fencepost/httpapi/wire"
)

const (
	// directBytes fit into an empty socket, so writing them does not block.
	directBytes = 2 << 10
	// idleTimeout is how long a stream is kept without use. Nodes and proxies wait longer.
	idleTimeout = 50 * time.Second
	// maxAnswerLine is far above the longest line that a node sends.
	maxAnswerLine = 1 << 20
)

var (
	// ErrNotTaken says that the node has surely not seen the operation, which can be sent as a plain request.
	ErrNotTaken = errors.New("the stream has not taken the operation")
	// ErrTimeout says that an operation was not answered in time.
	ErrTimeout = fmt.Errorf("no answer on the stream: %w", context.DeadlineExceeded)
)

// A Conn sends operations as lines, and hands each answer to the goroutine that waits for it.
// It is safe for concurrent use.
type Conn struct {
	Header http.Header // of the node's response to the upgrade

	socket  io.ReadWriteCloser
	timeout time.Duration // for each answer
	wake    chan struct{} // buffer of one: there is something to write; closed at the end

	mu       sync.Mutex // guards what follows; never held over I/O
	lastID   uint64
	pending  map[uint64]*operation
	units    int // of the pending operations that are not overdue
	unsent   []byte
	writing  bool
	lastUsed time.Time
	watchdog *time.Timer // finds overdue answers
	checkAt  time.Time   // when the watchdog is due; zero during a grace
	retired  bool        // it takes no more, and closes when all is answered or overdue
	closed   bool
}

// An operation is a request that has been sent. Its answer or err is set before done gets a value.
type operation struct {
	done   chan struct{} // buffer of one
	sent   time.Time
	units  int // 0: it is overdue
	answer wire.StreamAnswer
	err    error

	abandoned     bool   // nobody waits for it
	onLateSuccess func() // may be nil
}

// Upgrade turns the connection of a GET request into a stream. The caller must call Run.
// timeout is how long each operation waits for its answer.
func Upgrade(transport http.RoundTripper, req *http.Request, timeout time.Duration) (*Conn, error) {
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", wire.StreamProtocol)
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	switched := resp.StatusCode == http.StatusSwitchingProtocols
	socket, writable := resp.Body.(io.ReadWriteCloser)
	if switched && writable && resp.Header.Get("Upgrade") == wire.StreamProtocol {
		return newConn(socket, timeout, resp.Header), nil
	}
	if !switched {
		_, _ = io.CopyN(io.Discard, resp.Body, 4<<10) // so that the connection can be used again
	}
	resp.Body.Close()
	return nil, fmt.Errorf("upgrade refused with status %d", resp.StatusCode)
}

func newConn(socket io.ReadWriteCloser, timeout time.Duration, header http.Header) *Conn {
	c := &Conn{
		Header:   header,
		socket:   socket,
		timeout:  timeout,
		wake:     make(chan struct{}, 1),
		pending:  map[uint64]*operation{},
		lastUsed: time.Now(),
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkAt = time.Now().Add(timeout)
	c.watchdog = time.AfterFunc(timeout, c.failOverdue)
	return c
}

// Run reads and writes until the stream has ended.
func (c *Conn) Run() {
	var writer sync.WaitGroup
	writer.Go(func() {
		for range c.wake {
			c.flush()
		}
	})
	c.Close(c.read())
	writer.Wait()
}

// Do sends a request, to which it gives an id, and waits for the answer. After any error but ErrNotTaken, the
// operation may have been applied. If it still succeeds after ErrTimeout or the end of ctx, onLateSuccess is called.
func (c *Conn) Do(ctx context.Context, req *wire.StreamRequest, onLateSuccess func()) (wire.StreamAnswer, error) {
	op := c.send(req, onLateSuccess)
	if op == nil {
		return wire.StreamAnswer{}, ErrNotTaken
	}
	select {
	case <-op.done:
	case <-ctx.Done():
		abandoned := c.abandon(req.ID)
		if abandoned {
			return wire.StreamAnswer{}, ctx.Err()
		}
		<-op.done
	}
	return op.answer, op.err
}

// send writes a request, or queues it for the writer. It returns nil if the stream is retired or full.
// What the node would not read at once is better off as a plain request, under admission control.
func (c *Conn) send(req *wire.StreamRequest, onLateSuccess func()) *operation {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.retired || c.units >= wire.MaxStreamUnits {
		return nil
	}
	c.lastID++
	req.ID = c.lastID
	lines := appendRequest(c.unsent, req)
	size := len(lines) - len(c.unsent)
	if size > wire.MaxStreamLine {
		return nil
	}
	op := &operation{done: make(chan struct{}, 1), sent: now, units: 1 + size/wire.StreamUnitBytes, onLateSuccess: onLateSuccess}
	c.pending[req.ID] = op
	c.units += op.units
	c.unsent = lines
	c.lastUsed = now

	if c.writing {
		return op // whoever writes takes it along
	}
	c.writing = true
	// A write that blocks must not keep the caller beyond its context. With all else answered, the socket is empty.
	if len(c.pending) == 1 && len(lines) <= directBytes {
		c.writeDirectly()
	} else {
		c.wake <- struct{}{}
	}
	return op
}

// writeDirectly writes in the caller's goroutine, which saves a hand-off to the writer.
// The caller holds the mutex, which is released during the write.
func (c *Conn) writeDirectly() {
	lines := c.unsent
	c.unsent = nil
	c.mu.Unlock()
	c.write(lines)
	c.mu.Lock()
	c.writing = len(c.unsent) > 0 && !c.closed
	if c.writing {
		c.wake <- struct{}{}
	} else {
		c.unsent = lines[:0]
	}
}

// flush writes until nothing is unsent. It takes over from whoever has set writing.
func (c *Conn) flush() {
	var spare []byte
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.unsent) > 0 {
		spare, c.unsent = c.unsent, spare[:0]
		c.mu.Unlock()
		c.write(spare)
		c.mu.Lock()
	}
	c.writing = false
	if cap(spare) > cap(c.unsent) {
		c.unsent = spare[:0]
	}
}

// write leaves a failure to the reader, which may yet get the node's last line.
func (c *Conn) write(b []byte) {
	_, err := c.socket.Write(b)
	if err != nil {
		c.Retire()
	}
}

// read delivers answers, and returns why there are no more.
func (c *Conn) read() error {
	lines := bufio.NewScanner(c.socket)
	lines.Buffer(nil, maxAnswerLine)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) { return bufio.ScanLines(data, false) }) // only whole ones
	for lines.Scan() {
		answer, err := parseAnswer(lines.Bytes())
		switch {
		case err != nil:
			return fmt.Errorf("answer is not the API's: %w", err)
		case answer.ID == 0: // the node ends the stream, and has answered all that it took
			return ErrNotTaken
		}
		c.mu.Lock()
		op := c.pending[answer.ID]
		if op == nil {
			c.mu.Unlock()
			return fmt.Errorf("answer is not the API's: no request has the id %d", answer.ID)
		}
		delete(c.pending, answer.ID)
		c.units -= op.units
		drained := c.retired && c.units == 0
		c.mu.Unlock()
		op.deliver(answer)
		if drained {
			break
		}
	}
	return fmt.Errorf("the stream broke: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

// deliver hands over the answer of an operation that is no longer pending.
func (op *operation) deliver(answer wire.StreamAnswer) {
	switch {
	case !op.abandoned:
		op.answer = answer
		op.done <- struct{}{}
	case op.onLateSuccess != nil && answer.Problem == nil:
		op.onLateSuccess()
	}
}

// fail ends the wait for an answer. The caller holds the mutex of the Conn.
func (op *operation) fail(err error) {
	if op.abandoned {
		return
	}
	op.abandoned = true
	op.err = err
	op.done <- struct{}{}
}

// failOverdue fails the operations that are overdue, and retires a stream that has any, or is idle.
func (c *Conn) failOverdue() {
	c.mu.Lock()
	if grace := clock.Grace(c.checkAt, c.timeout); grace > 0 && !c.checkAt.IsZero() && !c.closed {
		c.checkAt = time.Time{}
		c.watchdog.Reset(grace)
		c.mu.Unlock()
		return
	}
	next := c.timeout
	retire := time.Since(c.lastUsed) >= idleTimeout
	for _, op := range c.pending {
		if left := c.timeout - time.Since(op.sent); left > 0 {
			next = min(next, left)
			continue
		}
		c.units -= op.units
		op.units = 0
		op.fail(ErrTimeout)
		retire = true
	}
	if !c.closed {
		c.checkAt = time.Now().Add(next)
		c.watchdog.Reset(next)
	}
	c.mu.Unlock()
	if retire {
		c.Retire()
	}
}

// abandon notes that nobody waits for a request any more. It returns false if the request's done has a value, or is about to.
func (c *Conn) abandon(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	op := c.pending[id]
	if op == nil || op.abandoned {
		return false
	}
	op.abandoned = true
	return true
}

// Retire takes no more operations, and closes the stream when all are answered or overdue.
func (c *Conn) Retire() {
	c.mu.Lock()
	c.retired = true
	drained := c.units == 0
	c.mu.Unlock()
	if drained {
		c.Close(nil)
	}
}

func (c *Conn) usable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.retired
}

// Close closes the connection, and fails the pending operations with err.
func (c *Conn) Close(err error) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	c.retired = true
	c.watchdog.Stop()
	close(c.wake)
	for _, op := range c.pending {
		op.fail(err)
	}
	c.mu.Unlock()
	c.socket.Close()
}

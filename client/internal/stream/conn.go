// Package stream carries many short operations on one connection. It is the client's end of the protocol in
// docs/reference/stream.md: an HTTP connection is upgraded, and then each request and each answer is one line of JSON.
// An id matches an answer to its request.
//
// A stream is only an optimization. An operation that it doesn't take is sent as a plain request, that is, as an
// ordinary HTTP request. To retire a stream is to stop giving it operations, and to close it once it has drained.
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
	// directBytes is the longest line that the caller of Do may write itself. That much fits into the send buffer of an
	// idle socket, so the write does not block.
	directBytes = 2 << 10
	// idleTimeout is how long an unused stream stays open. It is shorter than the idle timeouts of nodes and proxies.
	idleTimeout = 50 * time.Second
	// maxAnswerLine is far above the longest line that a node sends.
	maxAnswerLine = 1 << 20
)

var (
	// ErrNotTaken means that the node has definitely not processed the operation, so it can be sent as a plain request.
	ErrNotTaken = errors.New("the stream has not taken the operation")
	// ErrTimeout means that an operation was not answered in time.
	ErrTimeout = fmt.Errorf("no answer on the stream: %w", context.DeadlineExceeded)
)

// A Conn is one stream. It sends operations as lines, and hands each answer to the goroutine that waits for it. An
// operation is pending until its answer arrives, and overdue if that takes longer than the timeout.
//
// Run reads the answers, and starts a writer goroutine, which writes the queued lines in batches. On an otherwise idle
// stream, the caller of Do writes its line itself. A Conn is safe for concurrent use.
type Conn struct {
	Header http.Header // the header of the node's response to the upgrade

	socket  io.ReadWriteCloser
	timeout time.Duration // how long each operation waits for its answer
	wake    chan struct{} // wakes the writer goroutine; has a buffer of one, and is closed by Close

	mu      sync.Mutex            // guards what follows; never held over I/O
	lastID  uint64                // the id of the latest request
	pending map[uint64]*operation // by id; includes overdue and abandoned operations
	// units measures the load of the pending operations that are not overdue. An operation counts as one unit, plus one
	// for each 4 KiB of its line. This is the protocol's flow control: a node stops reading while wire.MaxStreamUnits
	// are unanswered.
	units    int
	unsent   []byte      // lines that are queued for writing
	writing  bool        // some goroutine is writing, or was woken to write, and will send unsent
	lastUsed time.Time   // when the latest operation was queued
	watchdog *time.Timer // runs failOverdue
	checkAt  time.Time   // when the watchdog is due; zero during its one extension after a stall of this process
	retired  bool        // the stream takes no new operations, and closes when units reaches 0
	closed   bool
}

// An operation is a request that was queued or sent on the stream.
type operation struct {
	done   chan struct{} // receives one value, after answer or err is set; has a buffer of one
	sent   time.Time
	units  int // its share of Conn.units; 0 once it is overdue
	answer wire.StreamAnswer
	err    error

	abandoned     bool   // no caller waits for the answer any more
	onLateSuccess func() // called if the operation succeeds after it was abandoned; may be nil
}

// Upgrade sends req, which must be a GET, and upgrades its connection to a stream. timeout is how long each operation
// will wait for its answer. The caller must call Run.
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

// Run reads answers and writes queued requests until the stream is closed or breaks.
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

// Do sets the id of req, sends it, and waits for the answer. After any error other than ErrNotTaken, the operation may
// have been applied. If Do has returned ErrTimeout or the error of ctx, and a successful answer arrives later,
// onLateSuccess is called, unless it is nil.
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
		<-op.done // the result was ready at the same moment, so return that
	}
	return op.answer, op.err
}

// send writes a request, or queues it for the writer goroutine. It returns nil if the stream is retired or full, or the
// line is too long. On a full stream, the node would not read the request yet. It is better sent as a plain request,
// which the node's admission control can schedule.
func (c *Conn) send(req *wire.StreamRequest, onLateSuccess func()) *operation {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.retired || c.units >= wire.MaxStreamUnits {
		return nil
	}
	c.lastID++
	req.ID = c.lastID
	// Encode the request after the queued lines. It is queued only when lines is stored in c.unsent, below.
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
		return op // the goroutine that is writing will send this line, too
	}
	c.writing = true
	// A blocked write would keep the caller beyond the end of its context. So write directly only if that can't block:
	// the line is short, and the socket's buffer is empty because all other operations have been answered.
	if len(c.pending) == 1 && len(lines) <= directBytes {
		c.writeDirectly()
	} else {
		c.wake <- struct{}{}
	}
	return op
}

// writeDirectly writes the queued lines in the caller's goroutine, which saves a hand-off to the writer goroutine. It
// leaves lines that are queued meanwhile to that goroutine. The caller holds the mutex, which writeDirectly unlocks
// during the write.
func (c *Conn) writeDirectly() {
	lines := c.unsent
	c.unsent = nil
	c.mu.Unlock()
	c.write(lines)
	c.mu.Lock()
	// If other lines were queued during the write, hand them to the writer goroutine.
	c.writing = len(c.unsent) > 0 && !c.closed
	if c.writing {
		c.wake <- struct{}{}
	} else {
		c.unsent = lines[:0] // reuse the buffer
	}
}

// flush runs in the writer goroutine, after another goroutine has set c.writing and woken it. It writes until no lines
// are queued, and then clears c.writing.
func (c *Conn) flush() {
	// Two buffers alternate: new lines are appended to c.unsent while batch is being written.
	var batch []byte
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.unsent) > 0 {
		batch, c.unsent = c.unsent, batch[:0]
		c.mu.Unlock()
		c.write(batch)
		c.mu.Lock()
	}
	c.writing = false
	if cap(batch) > cap(c.unsent) { // keep the larger buffer for reuse
		c.unsent = batch[:0]
	}
}

// write writes b to the socket. After an error, it retires the stream, but does not fail the pending operations. The
// reader may still get their answers, or the node's last line, which says that it has not taken them.
func (c *Conn) write(b []byte) {
	_, err := c.socket.Write(b)
	if err != nil {
		c.Retire()
	}
}

// read delivers answers until the stream ends, and returns the error with which to fail the remaining operations.
func (c *Conn) read() error {
	lines := bufio.NewScanner(c.socket)
	lines.Buffer(nil, maxAnswerLine)
	// Never pass atEOF, so that an incomplete last line is dropped.
	lines.Split(func(data []byte, _ bool) (int, []byte, error) { return bufio.ScanLines(data, false) })
	for lines.Scan() {
		answer, err := parseAnswer(lines.Bytes())
		switch {
		case err != nil:
			// "Not the API's" means that a fencepost node would not send this line.
			return fmt.Errorf("answer is not the API's: %w", err)
		// A line without an id closes the stream. The node has answered every operation that it took, so the pending
		// operations were not taken.
		case answer.ID == 0:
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
			break // no caller waits any more, so nobody sees the error below
		}
	}
	return fmt.Errorf("the stream broke: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}

// deliver passes the answer to the waiting caller of Do. If the operation was abandoned, it reports a success to
// onLateSuccess instead. The operation must already be removed from Conn.pending.
func (op *operation) deliver(answer wire.StreamAnswer) {
	switch {
	case !op.abandoned:
		op.answer = answer
		op.done <- struct{}{}
	case op.onLateSuccess != nil && answer.Problem == nil: // an answer without a Problem is a success
		op.onLateSuccess()
	}
}

// fail makes the waiting caller of Do, if there still is one, return err. The caller holds the mutex of the Conn.
func (op *operation) fail(err error) {
	if op.abandoned {
		return
	}
	op.abandoned = true
	op.err = err
	op.done <- struct{}{}
}

// failOverdue is the watchdog's function. It fails the overdue operations with ErrTimeout, and sets the watchdog for
// the next deadline. It retires the stream if an operation is overdue, or the stream has been unused for idleTimeout.
func (c *Conn) failOverdue() {
	c.mu.Lock()
	// If the watchdog fired late, this process was stalled, and the answers may be waiting to be read.
	extension := clock.StallExtension(c.checkAt, c.timeout)
	alreadyExtended := c.checkAt.IsZero()
	if extension > 0 && !alreadyExtended && !c.closed {
		c.checkAt = time.Time{}
		c.watchdog.Reset(extension)
		c.mu.Unlock()
		return
	}
	nextCheck := c.timeout
	retire := time.Since(c.lastUsed) >= idleTimeout
	for _, op := range c.pending {
		if left := c.timeout - time.Since(op.sent); left > 0 {
			nextCheck = min(nextCheck, left)
			continue
		}
		c.units -= op.units
		op.units = 0
		op.fail(ErrTimeout)
		retire = true
	}
	if !c.closed {
		c.checkAt = time.Now().Add(nextCheck)
		c.watchdog.Reset(nextCheck)
	}
	c.mu.Unlock()
	if retire {
		c.Retire()
	}
}

// abandon records that no caller waits for the operation with this id any more. It returns false if it is too late for
// that: the operation has been answered or failed, and its done channel has a value or is about to get one.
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

// Retire makes the stream refuse new operations. The stream closes when all pending operations are answered or overdue.
func (c *Conn) Retire() {
	c.mu.Lock()
	c.retired = true
	drained := c.units == 0
	c.mu.Unlock()
	if drained {
		c.Close(nil) // no caller waits, so no error is needed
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

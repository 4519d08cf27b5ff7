package multiplex

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"time"
)

// This file serves one connection. These limits of the Server apply to it:
//   - An operation counts as one unit, plus one for every UnitBytes of its line, until its answer is written.
//     ConnUnits limits the units of one connection, and NodeUnits those of all connections.
//   - MaxStarting limits the lines of all connections that are starting: being parsed, or waiting for their worker to
//     run. Server.starting is the semaphore for that.
//   - IdleBound is the time allowed for the client's next line, and WriteBound for a write. lingerBound is how long a
//     closing connection waits for the client to read the last line.
//
// That last line is the farewell. It tells the client why the connection is closed, and that all operations without an
// answer were not applied.

// A conn is one connection of a Server. One goroutine reads its lines, and starts a worker for each operation. There
// is no writing goroutine: a worker writes its own answer, or, if another worker is writing, queues it for that
// worker.
type conn struct {
	server *Server
	socket net.Conn
	ctx    context.Context // the context of the connection's operations
	cancel context.CancelCauseFunc

	outbox Outbox // the answers that are queued for writing

	mu    sync.Mutex // guards what follows
	freed sync.Cond  // is signalled when units has decreased
	units int64      // the units in flight on this connection

	writeDeadline time.Time // the socket's write deadline; only the goroutine that is writing uses it
}

func newConn(s *Server, socket net.Conn) *conn {
	c := &conn{server: s, socket: socket}
	c.freed.L = &c.mu
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// serve reads and starts operations until reading stops, and waits for their answers to be written. If the connection
// is still usable, it then sends the farewell line. It returns the reason for closing the connection.
func (c *conn) serve(lines *bufio.Reader, p Protocol) error {
	defer c.cancel(nil)
	// When the Server is closed (which cancels server.life), cancel the operations and interrupt the read.
	defer context.AfterFunc(c.server.life, func() {
		c.cancel(ErrClosed)
		_ = c.socket.SetReadDeadline(time.Now())
		time.AfterFunc(lingerBound, func() { c.socket.Close() }) // also interrupts a blocked write
	})()
	why, disconnected := c.read(lines, p)
	if disconnected || c.server.limits.MayWait {
		c.cancel(why)
	}
	c.mu.Lock()
	for c.units > 0 {
		c.freed.Wait()
	}
	c.mu.Unlock()
	// Send no farewell if the client has disconnected or does not read, or if an operation has panicked.
	if cause := context.Cause(c.ctx); disconnected || errors.Is(cause, ErrNotReading) || errors.Is(cause, ErrPanic) {
		return cause
	}
	c.write(p.Farewell(c.ctx, why))
	// Closing a socket with unread input resets the connection, and the client might lose answers that it has not read
	// yet. So close only the sending side, and discard the input for a while.
	if half, ok := c.socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_ = c.socket.SetReadDeadline(time.Now().Add(lingerBound))
		c.server.low.Drain(c.socket)
	}
	return why
}

// read starts an operation for each line, and returns the reason why it stopped. disconnected is true if the
// connection has failed or the client has closed it, so that no farewell can be sent.
func (c *conn) read(lines *bufio.Reader, p Protocol) (why error, disconnected bool) {
	var readDeadline time.Time
	for {
		// Setting a deadline is costly, so set it a second too far, and move it at most once a second.
		if now := time.Now(); readDeadline.Sub(now) < IdleBound {
			readDeadline = now.Add(IdleBound + time.Second)
			_ = c.socket.SetReadDeadline(readDeadline)
		}
		var line []byte
		// Check the context only after moving the deadline, which may have overwritten the one that Server.Close set
		// to interrupt the read.
		err := context.Cause(c.ctx)
		if err == nil {
			line, err = p.Read(lines)
		}
		switch {
		case err == nil:
		case errors.Is(context.Cause(c.ctx), ErrClosed):
			return ErrClosed, false
		case errors.Is(err, bufio.ErrBufferFull):
			return ErrLineTooLong, false
		case errors.Is(err, os.ErrDeadlineExceeded):
			return ErrIdle, false
		default:
			return err, true
		}
		units := Units(line)
		c.awaitRoom(units)
		p.Ready(c.ctx) // the protocol may also delay this line
		run, err := c.accept(p, line)
		if err != nil {
			return err, false
		}
		if run == nil { // the line needs no answer
			continue
		}
		c.mu.Lock()
		c.count(units)
		c.mu.Unlock()
		c.server.start(job{c, run, units})
	}
}

// accept waits until fewer than MaxStarting lines are starting, and parses the line. If that succeeds, the line keeps
// counting towards MaxStarting until its worker runs.
func (c *conn) accept(p Protocol, line []byte) (run Operation, err error) {
	c.server.starting <- struct{}{}
	defer func() {
		if run == nil { // also if Accept has panicked: net/http recovers from that, so the Server lives on
			<-c.server.starting
		}
	}()
	return p.Accept(c.ctx, line)
}

// awaitRoom waits until the connection may put this many more units in flight. A connection with nothing in flight
// always may. Any other must stay within ConnUnits. If the node's total would exceed NodeUnits, the connection must
// also stay within its even share: NodeUnits divided by the number of open connections.
func (c *conn) awaitRoom(units int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := c.server; c.units > 0; c.freed.Wait() {
		if connUnits := c.units + units; connUnits <= s.limits.ConnUnits && (s.units.Load()+units <= s.limits.NodeUnits || connUnits <= s.limits.NodeUnits/s.open.Load()) {
			return
		}
	}
}

// run runs an operation, and returns b with its answer appended. If the operation panics, run closes the connection
// without a farewell, because a farewell would tell the client that the unanswered operation was not applied.
func (c *conn) run(op Operation, b []byte) (answer []byte) {
	defer func() {
		if p := recover(); p != nil {
			c.cancel(fmt.Errorf("%w: %v\n%s", ErrPanic, p, debug.Stack()))
			c.socket.Close()
		}
	}()
	return op(c.ctx, b)
}

// count adds units, which may be negative, to the connection's and the server's units in flight. The caller holds the
// lock.
func (c *conn) count(units int64) {
	c.units += units
	c.server.units.Add(units)
}

// answer queues the answer of an operation. Unless another worker is already writing, it then writes until the queue
// is empty, including the answers that other workers add meanwhile.
func (c *conn) answer(line []byte, units int64) {
	if !c.outbox.Add(line, units) {
		return
	}
	if c.server.units.Load() > units {
		runtime.Gosched() // lets the operations that are about to finish share this write
	}
	idle := false
	c.outbox.Flush(func(answers []byte, units int64) {
		c.write(answers)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.count(-units)
		c.freed.Signal()
		idle = c.units == 0
	})
	if idle {
		c.outbox.Trim()
	}
}

// write writes b to the socket. If that fails, it cancels the connection's operations and closes the socket.
func (c *conn) write(b []byte) {
	// As in read, move the deadline at most once a second.
	if now := time.Now(); c.writeDeadline.Sub(now) < WriteBound {
		c.writeDeadline = now.Add(WriteBound + time.Second)
		_ = c.socket.SetWriteDeadline(c.writeDeadline)
	}
	_, err := c.socket.Write(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = ErrNotReading
	}
	if err != nil {
		c.cancel(err)
		c.socket.Close()
	}
}

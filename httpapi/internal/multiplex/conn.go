package multiplex

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"time"
)

// idleBytes is the most that a connection with nothing in flight keeps of its buffers for answers.
const idleBytes = 16 << 10

// conn is one connection. Its goroutine reads. The worker that has an answer writes, unless
// another one is writing: that one takes the answer along.
type conn struct {
	server *Server
	socket net.Conn
	ctx    context.Context // of its operations
	cancel context.CancelCauseFunc

	mu       sync.Mutex // guards what follows
	freed    sync.Cond  // units has fallen
	units    int64      // in flight
	out      []byte     // answers that wait for the socket,
	outUnits int64      // and their part of units
	spare    []byte
	writing  bool

	writeDeadline time.Time // the socket's write deadline; only the goroutine that is writing uses it
}

func newConn(s *Server, socket net.Conn) *conn {
	c := &conn{server: s, socket: socket}
	c.freed.L = &c.mu
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

func (c *conn) serve(lines *bufio.Reader, p Protocol) error {
	defer c.cancel(nil)
	defer context.AfterFunc(c.server.life, func() {
		c.cancel(ErrClosed)
		_ = c.socket.SetReadDeadline(time.Now())
		time.AfterFunc(lingerBound, func() { c.socket.Close() }) // also ends a write that is stuck
	})()
	why, disconnected := c.read(lines, p)
	if disconnected {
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
	// A close with unread input resets the connection, and the peer might lose what it has not read yet.
	c.write(p.Farewell(c.ctx, why))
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
		err := context.Cause(c.ctx) // only now: the deadline of Close may just have been moved
		if err == nil {
			line, err = lines.ReadSlice('\n')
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
		units := int64(1 + len(line)/UnitBytes)
		c.awaitRoom(units)
		p.Ready(c.ctx)
		run, err := c.accept(p, line)
		if err != nil {
			return err, false
		}
		c.mu.Lock()
		c.count(units)
		c.mu.Unlock()
		c.server.start(job{c, run, units})
	}
}

// accept waits until the line may start. After a success, it counts as starting until its worker runs.
func (c *conn) accept(p Protocol, line []byte) (run Operation, err error) {
	c.server.starting <- struct{}{}
	defer func() {
		if run == nil { // also after a panic, which net/http survives
			<-c.server.starting
		}
	}()
	return p.Accept(line)
}

func (c *conn) awaitRoom(units int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := c.server; c.units > 0; c.freed.Wait() {
		if connUnits := c.units + units; connUnits <= ConnUnits && (s.units.Load()+units <= NodeUnits || connUnits <= NodeUnits/s.open.Load()) {
			return
		}
	}
}

// run breaks the connection if the operation panics. A farewell would say that it was not applied.
func (c *conn) run(op Operation, b []byte) (answer []byte) {
	defer func() {
		if p := recover(); p != nil {
			c.cancel(fmt.Errorf("%w: %v\n%s", ErrPanic, p, debug.Stack()))
			c.socket.Close()
		}
	}()
	return op(c.ctx, b)
}

// count adds to what is in flight. The caller has the lock.
func (c *conn) count(units int64) {
	c.units += units
	c.server.units.Add(units)
}

// answer sends the answer of an operation, or leaves it to whoever is writing.
func (c *conn) answer(line []byte, units int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out, c.outUnits = append(c.out, line...), c.outUnits+units
	if c.writing {
		return
	}
	c.writing = true
	for c.outUnits > 0 {
		b, units := c.out, c.outUnits
		c.out, c.outUnits, c.spare = c.spare[:0], 0, nil
		c.mu.Unlock()
		c.write(b)
		c.mu.Lock()
		c.spare = b
		c.count(-units)
		c.freed.Signal()
	}
	c.writing = false
	if c.units == 0 && cap(c.out)+cap(c.spare) > idleBytes {
		c.out, c.spare = nil, nil
	}
}

// write ends the connection if it fails.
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

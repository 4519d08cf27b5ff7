// Package multiplex serves many operations on one connection. It reads a line for each, runs them
// side by side, and writes their answers as they end, several in one write where it can. It bounds
// what is in flight, and knows nothing of what the lines mean.
package multiplex

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/wire"
)

const (
	// UnitBytes is the measure of what is in flight: an operation counts once, and once more for each
	// so many bytes of its line. It is in flight until its answer has been written.
	UnitBytes = wire.StreamUnitBytes
	// ConnUnits may be in flight on one connection, and NodeUnits on all together. Beyond that, a
	// connection is not read. But each is read up to its even share of NodeUnits, and for one operation
	// at least, so that none keeps out the others.
	//
	// Each operation has a goroutine, whose stack the collector scans, so a greater NodeUnits slows a flooded node.
	// With a lower one, callers of distant nodes time out in their sockets, where they would have got a refusal.
	ConnUnits = wire.MaxStreamUnits
	NodeUnits = 4096
	// MaxStarting is how many lines of all connections are being parsed, or have a worker that has not run
	// yet. Go's scheduler serves goroutines in turn, so each of these delays Raft's heartbeats. The
	// other operations in flight are parked, or have been admitted.
	MaxStarting = 64

	// WriteBound is how long a peer may take to make room for answers.
	WriteBound = 10 * time.Second
	// IdleBound is how long it may take to send the next whole line.
	IdleBound = 2 * time.Minute
	// lingerBound is how long an ending connection waits for its peer to take the last line.
	lingerBound = time.Second

	// idleWorkers is how many goroutines are kept for later operations: to grow a new stack takes
	// longer than a small operation.
	idleWorkers = 1024
)

// Why a connection ends, beside the errors of Protocol.Accept.
var (
	ErrLineTooLong = errors.New("line too long")
	ErrIdle        = errors.New("no request for too long")
	ErrClosed      = errors.New("server closed")
	ErrPanic       = errors.New("an operation panicked")
	ErrNotReading  = errors.New("the peer does not read its answers")
)

// An Operation appends its answer, a line, to b. Its context ends when the peer is gone.
type Operation func(ctx context.Context, b []byte) []byte

// A Protocol gives meaning to the lines of one connection. One goroutine calls it.
type Protocol interface {
	// Ready waits until the next line may be accepted, or the context ends.
	Ready(ctx context.Context)
	// Accept reads a line, which is only valid during the call. An error ends the connection.
	Accept(line []byte) (Operation, error)
	// Farewell is the last line. It follows the answers of all that was accepted.
	// Its context ends with the server.
	Farewell(ctx context.Context, why error) []byte
}

// A Server serves any number of connections. The caller must Close it.
type Server struct {
	units atomic.Int64 // in flight
	open  atomic.Int64 // connections
	idle  atomic.Int64 // workers
	work  chan job     // to an idle worker

	starting chan struct{}     // holds one for each line that counts towards MaxStarting
	low      admission.LowTurn // for draining the connections that end

	mu      sync.Mutex // guards the end of life against additions to running
	life    context.Context
	end     context.CancelFunc
	running sync.WaitGroup // connections and workers
}

type job struct {
	conn  *conn
	run   Operation
	units int64
}

// NewServer makes a Server without connections.
func NewServer() *Server {
	s := &Server{work: make(chan job), starting: make(chan struct{}, MaxStarting), low: make(admission.LowTurn, 1)}
	s.life, s.end = context.WithCancel(context.Background())
	return s
}

// Connections is how many are being served.
func (s *Server) Connections() int64 { return s.open.Load() }

// Serve serves a connection, whose first bytes may be in r already, and closes it. It returns why.
func (s *Server) Serve(socket net.Conn, r io.Reader, maxLine int, p Protocol) error {
	defer socket.Close()
	s.mu.Lock()
	if s.life.Err() != nil {
		s.mu.Unlock()
		return ErrClosed
	}
	s.running.Add(1)
	s.mu.Unlock()
	defer s.running.Done()
	s.open.Add(1)
	defer s.open.Add(-1)
	return newConn(s, socket).serve(bufio.NewReaderSize(r, maxLine), p)
}

// Close ends all connections, within a second or two, and waits for that. It may be called again.
func (s *Server) Close() {
	s.mu.Lock()
	s.end()
	s.mu.Unlock()
	s.running.Wait()
}

// start runs a job in an idle worker, or in a new one.
func (s *Server) start(j job) {
	select {
	case s.work <- j:
	default:
		s.running.Go(func() { s.worker(j) })
	}
}

func (s *Server) worker(j job) {
	var b []byte
	for {
		<-s.starting
		b = j.conn.run(j.run, b[:0])
		j.conn.answer(b, j.units)
		if cap(b) > UnitBytes {
			b = nil
		}
		if s.idle.Add(1) > idleWorkers {
			s.idle.Add(-1)
			return
		}
		select {
		case j = <-s.work:
			s.idle.Add(-1)
		case <-j.conn.ctx.Done(): // so none outlasts the connections
			s.idle.Add(-1)
			return
		}
	}
}

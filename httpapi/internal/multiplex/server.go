// Package multiplex serves many operations on one connection; it is the transport of the API's streams, and of the
// trunks between nodes. It reads one line for each operation, runs the operations concurrently in worker goroutines, and
// writes their answers as they finish, several in one write where it can. A Protocol says where a line ends, and what it
// means. On a trunk, a line is a binary frame.
//
// The package bounds the work in flight, which it measures in units: see UnitBytes.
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
	// UnitBytes defines the unit of work in flight: an operation counts as one unit, plus one for every UnitBytes of
	// its line. It is in flight until its answer has been written.
	UnitBytes = wire.StreamUnitBytes
	// ConnUnits and NodeUnits are the Limits of streams.
	//
	// NodeUnits is a compromise. Each operation has a goroutine, whose stack the garbage collector scans, so a higher
	// value slows a flooded node. With a lower value, the requests of distant clients would stay unread in their
	// sockets until they time out, instead of being refused.
	ConnUnits = wire.MaxStreamUnits
	NodeUnits = 4096
	// MaxStarting limits the lines, of all connections, that are being parsed or whose worker has not run yet. Each of
	// them is a runnable goroutine, which delays Raft's heartbeats. Operations that have started need no such limit:
	// they are either blocked, or limited by admission control.
	MaxStarting = 64

	// WriteBound is how long a write of answers may block because the client doesn't read.
	WriteBound = 10 * time.Second
	// IdleBound is how long the client may take to send its next complete line.
	IdleBound = 2 * time.Minute
	// lingerBound is how long a closing connection waits for the client to read the last line.
	lingerBound = time.Second

	// idleWorkers is how many idle goroutines are kept for later operations, because growing a new goroutine's stack
	// takes longer than a small operation does.
	idleWorkers = 1024
)

// Units returns how many units the operation of a line counts as.
func Units(line []byte) int64 { return int64(1 + len(line)/UnitBytes) }

// Limits bound the work in flight.
type Limits struct {
	// ConnUnits is how many units may be in flight on one connection, and NodeUnits how many on all connections
	// together. At either limit, the server stops reading the connection. Two exceptions keep a busy connection from
	// starving the others: NodeUnits doesn't stop a connection that is within its even share of NodeUnits, and every
	// connection may always run one operation.
	ConnUnits, NodeUnits int64
	// MayWait is true if operations can take minutes. A connection that is no longer read then cancels them, instead of
	// letting them finish: it could not learn that their clients have left.
	MayWait bool
}

// Serve returns these errors as the reason for closing a connection. It may also return an I/O error, or an error of
// Protocol.Accept.
var (
	ErrLineTooLong = errors.New("line too long")
	ErrIdle        = errors.New("no request for too long")
	ErrClosed      = errors.New("server closed")
	ErrPanic       = errors.New("an operation panicked")
	ErrNotReading  = errors.New("the peer does not read its answers")
)

// An Operation runs one request, appends its answer to b as one line, and returns the result. Its context is cancelled
// when the client disconnects or the Server is closed.
type Operation func(ctx context.Context, b []byte) []byte

// A Protocol gives meaning to the lines of one connection. Only the connection's reading goroutine calls it.
type Protocol interface {
	// Read returns the next line, which is valid until the next call. It returns bufio.ErrBufferFull if the line is too
	// long.
	Read(r *bufio.Reader) ([]byte, error)
	// Ready waits until the next line may be accepted, or ctx is done.
	Ready(ctx context.Context)
	// Accept parses a line, which is valid only during the call. An error closes the connection. The
	// Operation is nil if the line needs no answer. ctx is the context that the Operation will get.
	Accept(ctx context.Context, line []byte) (Operation, error)
	// Farewell returns the connection's last line, which tells the client why the connection is being closed. It is
	// sent after the answers of all accepted operations. ctx is cancelled when the Server is closed.
	Farewell(ctx context.Context, why error) []byte
}

// A Server serves any number of connections. The caller must Close it.
type Server struct {
	limits Limits

	units atomic.Int64 // the units in flight on all connections
	open  atomic.Int64 // the number of open connections
	idle  atomic.Int64 // the number of idle workers
	work  chan job     // hands a job to an idle worker

	starting chan struct{}     // a semaphore with one element for each line that counts towards MaxStarting
	low      admission.LowTurn // lets a closing connection discard its unread input at low priority

	mu      sync.Mutex         // keeps Serve from adding to running once Close has cancelled life
	life    context.Context    // is cancelled by Close
	end     context.CancelFunc // cancels life
	running sync.WaitGroup     // counts connections and workers
}

// A job is an accepted operation, with the connection that gets its answer.
type job struct {
	conn  *conn
	run   Operation
	units int64
}

// NewServer returns a new Server without connections.
func NewServer(limits Limits) *Server {
	s := &Server{limits: limits, work: make(chan job), starting: make(chan struct{}, MaxStarting), low: make(admission.LowTurn, 1)}
	s.life, s.end = context.WithCancel(context.Background())
	return s
}

// Connections returns how many connections are being served.
func (s *Server) Connections() int64 { return s.open.Load() }

// Serve serves a connection, closes it, and returns the reason for closing it. It reads lines of up to maxLine bytes
// from r, which reads from socket, and may have buffered its first bytes already.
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

// Close closes all connections, which takes a second or two at most, and waits for that. It may be called repeatedly.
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

// worker runs j, and then waits for further jobs, unless enough workers are idle already.
func (s *Server) worker(j job) {
	var b []byte // the buffer for answers, which is reused unless it has grown large
	for {
		<-s.starting // the job is running now, so it no longer counts towards MaxStarting
		b = j.conn.run(j.run, b[:0])
		j.conn.answer(b, j.units) // writes or queues the answer; the units are freed once it is written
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
		case <-j.conn.ctx.Done(): // stop with the last job's connection, so that no worker outlives all connections
			s.idle.Add(-1)
			return
		}
	}
}

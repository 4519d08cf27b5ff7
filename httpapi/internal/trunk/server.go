package trunk

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A Server is the leader's side of all trunks. The caller must Close it.
type Server struct {
	handler   http.Handler
	byTraffic map[Traffic]*trunks
}

// trunks serves the trunks of one Traffic.
type trunks struct {
	*multiplex.Server
	places chan struct{} // a semaphore with one element for each open trunk
}

// NewServer returns a Server that gives each request to handler. For a request of Waits, the handler must call
// connection.Placed.
func NewServer(handler http.Handler) *Server {
	s := &Server{handler: handler, byTraffic: map[Traffic]*trunks{}}
	for traffic, units := range MaxUnits {
		// At these limits, package multiplex stops reading. A follower that keeps to MaxUnits never reaches them.
		limits := multiplex.Limits{ConnUnits: 2 * units, NodeUnits: 2 * units * MaxTrunks}
		s.byTraffic[traffic] = &trunks{multiplex.NewServer(limits), make(chan struct{}, MaxTrunks)}
	}
	return s
}

// Close cancels the requests that are running, sends their answers, and ends all trunks.
func (s *Server) Close() {
	var closing sync.WaitGroup
	for _, t := range s.byTraffic {
		closing.Go(t.Close)
	}
	closing.Wait()
}

// An Opening is a node's request for a trunk.
type Opening struct {
	*http.Request
	Traffic Traffic
	// Upgrade accepts the request, and returns its connection, and the reader of that connection's input.
	Upgrade func() (net.Conn, io.Reader, error)
	// Recheck is called for each frame. It returns an error if the request's credentials are no longer valid.
	Recheck func() error
}

// Serve serves a trunk until it ends, and returns why it has ended. If it opens no trunk, it returns a refusal instead.
func (s *Server) Serve(o Opening) (why, refusal error) {
	t := s.byTraffic[o.Traffic]
	if t == nil {
		return nil, problem.Invalid("traffic", "must be ordinary, urgent or waits")
	}
	select {
	case t.places <- struct{}{}:
		defer func() { <-t.places }()
	default:
		return nil, problem.New(wire.CodeTooManyRequests, "this node serves as many trunks as it may")
	}
	socket, input, err := o.Upgrade()
	if err != nil {
		return nil, err
	}
	trunk := &served{opening: o, handler: s.handler, socket: socket, running: map[uint64]context.CancelFunc{}}
	return t.Serve(socket, input, MaxRequestBytes, trunk), nil
}

// served is the leader's side of one trunk. It implements multiplex.Protocol.
type served struct {
	opening Opening
	handler http.Handler
	socket  net.Conn

	// Only the goroutine that reads the trunk uses these two.
	lastID     uint64
	lastPlaced chan struct{} // is closed once the latest wait has its place in the order; nil before the first

	mu      sync.Mutex                    // guards running
	running map[uint64]context.CancelFunc // by the request's id
}

func (s *served) Read(r *bufio.Reader) ([]byte, error) {
	f, err := readFrame(r)
	return f, s.endWaitsAfter(err)
}

func (s *served) Ready(context.Context) {}

func (s *served) Accept(ctx context.Context, message []byte) (multiplex.Operation, error) {
	if err := s.opening.Recheck(); err != nil {
		return nil, s.endWaitsAfter(err)
	}
	switch f := frame(message); {
	case f.kind() == kindPing:
		return func(_ context.Context, b []byte) []byte { return newFrame(b, kindPong, 0) }, nil
	case f.kind() == kindCancel:
		s.cancel(f.id())
		return nil, nil
	case f.kind() == kindRequest && f.id() > s.lastID:
		s.lastID = f.id()
		return s.acceptRequest(ctx, f.id(), bytes.Clone(f.payload())), nil
	}
	return nil, s.endWaitsAfter(errMalformed)
}

func (s *served) Farewell(context.Context, error) []byte { return newFrame(nil, kindFarewell, 0) }

// endWaitsAfter returns err. After an error, the trunk is no longer read, and ends once its requests are answered.
// Waits could take minutes, and their cancels would go unheard. So they end now, as if their clients had disconnected.
func (s *served) endWaitsAfter(err error) error {
	if err != nil && s.opening.Traffic == Waits {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, cancel := range s.running {
			cancel()
		}
	}
	return err
}

// cancel cancels the context of a request, if that is still running, and forgets it.
func (s *served) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.running[id]; cancel != nil {
		cancel()
		delete(s.running, id)
	}
}

// acceptRequest returns the operation that runs a request. It registers the request before the next frame is read, so
// a cancel always finds it.
func (s *served) acceptRequest(ctx context.Context, id uint64, text []byte) multiplex.Operation {
	ctx, cancel := context.WithCancel(ctx)
	s.mu.Lock()
	s.running[id] = cancel
	s.mu.Unlock()
	// Requests that are read together run concurrently, in any order. So a wait begins only when the wait before it has
	// its place.
	previousPlaced, markPlaced := s.lastPlaced, func() {}
	if s.opening.Traffic == Waits {
		placed := make(chan struct{})
		s.lastPlaced = placed
		markPlaced = sync.OnceFunc(func() { close(placed) })
	}
	return func(_ context.Context, b []byte) []byte {
		defer s.cancel(id)
		defer markPlaced()
		if previousPlaced != nil {
			<-previousPlaced
		}
		r, err := http.ReadRequest(bufio.NewReaderSize(bytes.NewReader(text), len(text)))
		if err != nil {
			return newFrame(b, kindDeclined, id)
		}
		r.RemoteAddr, r.TLS = s.opening.RemoteAddr, s.opening.TLS
		return answer(s.handler, r.WithContext(connection.WithShared(ctx, s.socket, markPlaced)), id, b)
	}
}

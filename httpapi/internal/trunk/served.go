package trunk

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/internal/hangup"
)

// served is the leader's side of one trunk. It implements multiplex.Protocol.
type served struct {
	opening Opening
	handler http.Handler
	socket  net.Conn // underneath TLS

	// Only the goroutine that reads the trunk uses these two.
	lastID     uint64
	lastPlaced chan struct{} // is closed once the latest wait has its place in the order; nil before the first

	mu       sync.Mutex                    // guards what follows
	running  map[uint64]context.CancelFunc // by the request's id
	idle     bool                          // all input that has been read has taken effect
	nextIdle chan struct{}                 // is closed when idle is next set
}

func (s *served) Read(r *bufio.Reader) ([]byte, error) {
	if r.Buffered() == 0 {
		s.setIdle(true)
		defer s.setIdle(false)
	}
	return readFrame(r)
}

func (s *served) setIdle(idle bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = idle
	if idle {
		close(s.nextIdle)
		s.nextIdle = make(chan struct{})
	}
}

// catchUpBound limits each of the two waits of catchUp, because input may keep coming.
const catchUpBound = 20 * time.Millisecond

// catchUp waits until the frames that have arrived have taken effect. On a busy node, a cancel could otherwise lie
// unread while its request is answered with a lease.
func (s *served) catchUp() {
	for range 2 { // for the input that has been read, and then for that in the kernel
		s.mu.Lock()
		idle, nextIdle := s.idle, s.nextIdle
		s.mu.Unlock()
		if idle && !hangup.Unread(s.socket) {
			return
		}
		select {
		case <-nextIdle:
		case <-time.After(catchUpBound):
		}
	}
}

func (s *served) Ready(context.Context) {}

func (s *served) Accept(ctx context.Context, message []byte) (multiplex.Operation, error) {
	if err := s.opening.Recheck(); err != nil {
		return nil, err
	}
	switch f := frame(message); {
	case f.kind() == kindPing:
		return func(_ context.Context, b []byte) []byte { return newFrame(b, kindPong, 0) }, nil
	case f.kind() == kindCancel:
		s.cancel(f.id())
		return nil, nil
	case f.kind() == kindRequest && f.id() > s.lastID:
		s.lastID = f.id()
		return s.acceptRequest(ctx, f.id(), string(f.payload())), nil
	}
	return nil, errMalformed
}

func (s *served) Farewell(context.Context, error) []byte { return newFrame(nil, kindFarewell, 0) }

// cancel cancels the context of a request, if that is still running, and forgets it.
func (s *served) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.running[id]; cancel != nil {
		cancel()
		delete(s.running, id)
	}
}

// orderBound is how long a wait is held back for the sake of the order. It is well below the waiter grace, because the
// wait may be a retry that has to keep its place.
const orderBound = 500 * time.Millisecond

// acceptRequest returns the operation that runs a request. It registers the request before the next frame is read, so
// a cancel always finds it.
func (s *served) acceptRequest(ctx context.Context, id uint64, payload string) multiplex.Operation {
	ctx, cancel := context.WithCancel(ctx)
	s.mu.Lock()
	s.running[id] = cancel
	s.mu.Unlock()
	// Requests that are read together run concurrently, in any order. So a wait begins only when the wait before it has
	// its place.
	accepted := time.Now()
	previousPlaced := s.lastPlaced
	markPlaced := func() {}
	if s.opening.Traffic == Waits {
		placed := make(chan struct{})
		s.lastPlaced = placed
		markPlaced = sync.OnceFunc(func() { close(placed) })
	}
	return func(_ context.Context, b []byte) []byte {
		defer s.cancel(id)
		defer markPlaced()
		if previousPlaced != nil {
			select {
			case <-previousPlaced:
			case <-time.After(time.Until(accepted.Add(orderBound))):
			}
		}
		r, ok := parseRequest(payload)
		if !ok {
			return newFrame(b, kindDeclined, id)
		}
		r.RemoteAddr, r.TLS = s.opening.RemoteAddr, s.opening.TLS
		return answer(s.handler, r.WithContext(connection.WithShared(ctx, connection.Shared{Placed: markPlaced, CatchUp: s.catchUp})), id, b)
	}
}

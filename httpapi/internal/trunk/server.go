package trunk

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/internal/hangup"
)

// silenceBound is when the leader gives up a trunk of waits whose packets are lost. The follower does so sooner, but its
// close is lost, too. Until then, each of those waiters would block its lease for the waiter grace.
const silenceBound = 3 * time.Second

// A Server is the leader's side of all trunks. The caller must Close it.
type Server struct {
	handler   http.Handler
	byTraffic map[Traffic]*multiplex.Server
}

// NewServer returns a Server that gives each request to handler. For a request of Waits, the handler must call
// connection.Placed.
func NewServer(handler http.Handler) *Server {
	s := &Server{handler: handler, byTraffic: map[Traffic]*multiplex.Server{}}
	for traffic, units := range MaxUnits {
		// At these limits, package multiplex stops reading. A follower that keeps to MaxUnits never reaches them.
		limits := multiplex.Limits{ConnUnits: 2 * units, NodeUnits: 2 * units * MaxTrunks, MayWait: traffic == Waits}
		s.byTraffic[traffic] = multiplex.NewServer(limits)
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
	if t.Connections() >= MaxTrunks {
		return nil, problem.New(wire.CodeTooManyRequests, "this node serves as many trunks as it may")
	}
	socket, input, err := o.Upgrade()
	if err != nil {
		return nil, err
	}
	tcp := connection.Unwrap(socket)
	if o.Traffic == Waits {
		hangup.FailIfSilent(tcp, silenceBound)
	}
	trunk := &served{opening: o, handler: s.handler, socket: tcp, running: map[uint64]context.CancelFunc{}, nextIdle: make(chan struct{})}
	return t.Serve(socket, input, MaxRequestBytes, trunk), nil
}

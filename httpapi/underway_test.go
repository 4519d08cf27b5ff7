package httpapi

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/forward"
	"fencepost/internal/peers"
	"fencepost/scripts/testkit/bubble"
)

// pipes is a listener in memory, for servers in fake time.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipes) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.conns <- far:
		return near, nil
	case <-p.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// follower is a Handler that forwards to one that runs in fake time.
type follower struct {
	t    *testing.T
	node *memory
	*Handler
}

// inFakeTime runs a test with a follower of the leader, and fails if anything of
// it is left at its end.
func inFakeTime(t *testing.T, leader http.Handler, run func(t *testing.T, f *follower)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		leader, _ := asLeader(t, leader)
		server := NewServer(leader)
		served := make(chan error, 1)
		go func() { served <- server.Serve(p) }()
		f := &follower{t: t, node: newMemory("n2")}
		f.node.status.IsLeader = false
		f.leadTo("http://n1.test")
		nodes := peers.NewTransport(nil, time.Second)
		nodes.DialContext = p.dial
		f.Handler = New(f.node, Options{Nodes: nodes})
		openTrunks(t, f)
		run(t, f)
		f.Close()
		server.Close()
		<-served
	})
}

func (f *follower) leadTo(url string) {
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	f.node.status.LeaderURL = url
}

// forward forwards an acquisition that asks to be kept waiting so long, and
// returns the answer's status and how long it took.
func (f *follower) forward(ctx context.Context, patience time.Duration) (int, time.Duration) {
	f.t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(ctx, "POST", "/v1/leases/l/acquire", strings.NewReader(fmt.Sprintf(`{"holder":"h","wait_ms":%d}`, patience.Milliseconds())))
	began := time.Now()
	f.ServeHTTP(w, r)
	return w.Code, time.Since(began)
}

// answersAfter is a leader that takes so long; 0: it never answers.
func answersAfter(d time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		var answer <-chan time.Time
		if d > 0 {
			answer = time.After(d)
		}
		select {
		case <-answer:
			w.Header().Set("Fencepost-Node", "n1")
			io.WriteString(w, "{}")
		case <-r.Context().Done():
		}
	})
}

// A leader has 30 s to answer, and as much longer as the request asks to be kept
// waiting. What was sent and not answered is unknown (P10).
func TestP10_ALeaderHasTimeToAnswer(t *testing.T) {
	alsoOnTrunks(t, TestP10_ALeaderHasTimeToAnswer)
	const long = 5 * time.Minute
	for _, tt := range []struct {
		takes, patience time.Duration
		status          int
		after           time.Duration
	}{
		{forward.AnswerBound - time.Second, 0, 200, forward.AnswerBound - time.Second},
		{0, 0, 504, forward.AnswerBound},
		{long, 0, 504, forward.AnswerBound},
		{long, long, 200, long},
		{0, long, 504, long + forward.AnswerBound},
	} {
		inFakeTime(t, answersAfter(tt.takes), func(t *testing.T, f *follower) {
			if status, after := f.forward(t.Context(), tt.patience); status != tt.status || after != tt.after {
				t.Errorf("a leader that takes %s, patience %s: got %d after %s, want %d after %s", tt.takes, tt.patience, status, after, tt.status, tt.after)
			}
		})
	}
}

// The bound is on the beginning of an answer: a client that reads a long one
// slowly gets all of it.
func TestALongAnswerIsNotCut(t *testing.T) {
	leader := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Fencepost-Node", "n1")
		for range 10 {
			io.WriteString(w, "0123456789")
			w.(http.Flusher).Flush()
			time.Sleep(forward.AnswerBound)
		}
	})
	inFakeTime(t, leader, func(t *testing.T, f *follower) {
		w := httptest.NewRecorder()
		f.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/v1/kv/k", nil))
		if w.Code != 200 || w.Body.Len() != 100 {
			t.Fatalf("got %d with %d bytes", w.Code, w.Body.Len())
		}
	})
}

// Requests that wait at a leader which is none any more, or through a node that
// is closed, end at once, and as unknown.
func TestP10_WaitingRequestsEndWithTheirLeader(t *testing.T) {
	alsoOnTrunks(t, TestP10_WaitingRequestsEndWithTheirLeader)
	for name, end := range map[string]func(f *follower){
		"another leads": func(f *follower) { f.leadTo("http://n3.test") },
		"none is known": func(f *follower) { f.leadTo("") },
		"it is closed":  func(f *follower) { f.Close() },
	} {
		inFakeTime(t, answersAfter(0), func(t *testing.T, f *follower) {
			var wg sync.WaitGroup
			for range 100 {
				wg.Go(func() {
					if status, after := f.forward(t.Context(), 5*time.Minute); status != 504 || after > time.Minute+forward.LeaderCheckInterval {
						t.Errorf("%s: got %d after %s", name, status, after)
					}
				})
			}
			time.Sleep(time.Minute)
			end(f)
			wg.Wait()
		})
	}
}

// patient is a leader whose acquisitions wait until their context ends.
type patient struct {
	*memory
	entered chan struct{}
	left    chan struct{}
}

func (p patient) Acquire(ctx context.Context, _ time.Time, _ *fsmpb.Acquire, _ cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	p.entered <- struct{}{}
	<-ctx.Done()
	p.left <- struct{}{}
	return cluster.Reply[*fsmpb.Outcome]{}, cluster.ErrOutcomeUnknown
}

// When clients leave, the leader hears of each at once, in no time by the clock
// of the test, and nothing is left at the node between.
func TestTheLeaderHearsThatClientsLeave(t *testing.T) {
	alsoOnTrunks(t, TestTheLeaderHearsThatClientsLeave)
	const clients = 16 // admitted at once, also on one processor
	for _, patience := range []time.Duration{0, 5 * time.Minute} {
		leader := &patient{memory: newMemory("n1")}
		h := New(leader, Options{})
		defer h.Close()
		inFakeTime(t, h, func(t *testing.T, f *follower) {
			leader.entered, leader.left = make(chan struct{}), make(chan struct{}, clients) // of fake time
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			for range clients {
				wg.Go(func() { f.forward(ctx, patience) })
			}
			for range clients {
				<-leader.entered
			}
			time.Sleep(20 * time.Second)
			left := time.Now()
			cancel()
			for range clients {
				<-leader.left
			}
			wg.Wait()
			if took := time.Since(left); took != 0 {
				t.Errorf("the leader heard of the last one after %s", took)
			}
		})
	}
}

// The same over sockets, with real clients that hang up; no goroutine is left.
func TestClientsThatHangUpLeaveNothingBehind(t *testing.T) {
	alsoOnTrunks(t, TestClientsThatHangUpLeaveNothingBehind)
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	const clients = 50
	leader := patient{newMemory("n1"), make(chan struct{}), make(chan struct{}, clients)}
	leaderHandler := New(leader, Options{})
	defer leaderHandler.Close()
	leaderURL, stopLeader := serveLeader(t, leaderHandler)
	defer stopLeader()
	node := newMemory("n2")
	node.status.IsLeader, node.status.LeaderURL = false, leaderURL
	h := New(node, Options{})
	defer h.Close()
	openTrunks(t, h)
	url, stop := serve(t, h)
	defer stop()

	var conns []net.Conn
	for range clients {
		conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "POST /v1/leases/l/acquire HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(acquireBody), acquireBody)
		conns = append(conns, conn)
	}
	for range clients {
		<-leader.entered
	}
	for _, conn := range conns {
		conn.Close()
	}
	deadline := time.After(10 * time.Second)
	for i := range clients {
		select {
		case <-leader.left:
		case <-deadline:
			t.Fatalf("the leader has heard of %d of %d clients that left", i, clients)
		}
	}
}

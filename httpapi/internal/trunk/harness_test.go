package trunk

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/internal/connection"
)

const timeout = 2 * time.Second // as a node has it by default

// A rig is a follower's Transport and a leader's Server, in fake time.
type rig struct {
	*Transport
	t      *testing.T
	server *Server

	openings    atomic.Int32 // how often a trunk was asked for
	running     atomic.Int32 // the requests that the handler has now
	credentials atomic.Int32
	outdated    atomic.Bool // the leader no longer accepts the credentials
	refuses     atomic.Bool // the leader knows no trunks
	tls         *tls.ConnectionState

	toLeader, toFollower valve

	mu     sync.Mutex // guards what follows
	served []string   // the paths of the requests, in the order in which they got their places
	conns  []net.Conn
}

// A valve holds the writes in one direction back while it is shut.
type valve struct {
	mu             sync.Mutex    // guards opened
	opened         chan struct{} // nil while the valve is open
	writes         atomic.Int32
	bytesPerSecond atomic.Int64 // 0: no limit
}

func (v *valve) shut() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.opened = make(chan struct{})
}

func (v *valve) open() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.opened != nil {
		close(v.opened)
		v.opened = nil
	}
}

type valveConn struct {
	net.Conn
	*valve
	closed     context.Context
	markClosed context.CancelFunc
}

func (v *valve) on(c net.Conn) valveConn {
	closed, markClosed := context.WithCancel(context.Background())
	return valveConn{c, v, closed, markClosed}
}

func (c valveConn) Close() error {
	c.markClosed()
	return c.Conn.Close()
}

func (c valveConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	opened := c.opened
	c.mu.Unlock()
	if opened != nil {
		select {
		case <-opened:
		case <-c.closed.Done():
			return 0, net.ErrClosed
		}
	}
	c.writes.Add(1)
	rate := c.bytesPerSecond.Load()
	if rate == 0 {
		return c.Conn.Write(b)
	}
	for packet := range slices.Chunk(b, 1000) {
		time.Sleep(time.Duration(len(packet)) * time.Second / time.Duration(rate))
		if _, err := c.Conn.Write(packet); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// withRig runs a test. The leader echoes a request's body, but for these paths: "/wait/" and a duration, which it first
// waits for, unless the request is cancelled; "/large", whose answer is too large for any frame; and "/abort".
func withRig(t *testing.T, traffic Traffic, run func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t}
		r.server = NewServer(r)
		r.Transport = &Transport{
			Traffic: traffic, Plain: upgrader{r}, Sign: func(*http.Request) {}, Timeout: timeout,
			Credentials: func() any { return r.credentials.Load() },
		}
		defer time.Sleep(time.Minute)
		defer r.server.Close()
		defer r.toLeader.open()
		defer r.toFollower.open()
		run(t, r)
	})
}

func (r *rig) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.running.Add(1)
	defer r.running.Add(-1)
	r.mu.Lock()
	r.served = append(r.served, req.URL.RequestURI())
	r.mu.Unlock()
	if !req.URL.Query().Has("unplaced") {
		connection.Placed(req.Context())
	}
	if connection.TCP(req.Context()) != nil {
		r.t.Error("a request has the connection, which admission control closes to abort a transfer")
	}
	if text, ok := strings.CutPrefix(req.URL.Path, "/wait/"); ok {
		d, _ := time.ParseDuration(text)
		select {
		case <-time.After(d):
		case <-req.Context().Done():
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	}
	switch req.URL.Path {
	case "/large":
		w.Write(make([]byte, MaxAnswerBytes))
	case "/rather-large":
		w.Write(make([]byte, MaxReadBytes+1))
	case "/abort":
		panic(http.ErrAbortHandler)
	}
	io.Copy(w, req.Body)
}

// upgrader answers the requests for trunks.
type upgrader struct{ *rig }

func (u upgrader) RoundTrip(req *http.Request) (*http.Response, error) {
	u.openings.Add(1)
	answer := make(chan *http.Response, 1)
	upgrade := func() (net.Conn, io.Reader, error) {
		if u.refuses.Load() {
			return nil, nil, errors.New("no such path")
		}
		near, far := net.Pipe()
		u.mu.Lock()
		defer u.mu.Unlock()
		u.conns = append(u.conns, far)
		answer <- &http.Response{StatusCode: http.StatusSwitchingProtocols, Body: u.toLeader.on(near), TLS: u.tls}
		return u.toFollower.on(far), far, nil
	}
	recheck := func() error {
		if u.outdated.Load() {
			return errors.New("outdated")
		}
		return nil
	}
	go func() {
		traffic := Traffic(strings.TrimPrefix(req.URL.Path, Path))
		if _, refusal := u.server.Serve(Opening{Request: req, Traffic: traffic, Upgrade: upgrade, Recheck: recheck}); refusal != nil {
			answer <- &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}
		}
	}()
	return <-answer, nil
}

// A result is how a request has ended, and after what time.
type result struct {
	status int
	body   string
	err    error
	after  time.Duration
}

// start sends a request, and returns when all that follows from it is at rest.
func (r *rig) start(ctx context.Context, method, path, body string) <-chan result {
	ended := make(chan result, 1)
	go func() { ended <- r.do(ctx, method, path, body) }()
	synctest.Wait()
	return ended
}

func (r *rig) do(ctx context.Context, method, path, body string) result {
	req, err := http.NewRequestWithContext(ctx, method, "http://n1"+path, strings.NewReader(body))
	if err != nil {
		return result{err: err}
	}
	began := time.Now()
	resp, err := r.RoundTrip(req)
	if err != nil {
		return result{err: err, after: time.Since(began)}
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	return result{resp.StatusCode, string(answer), err, time.Since(began)}
}

func (r *rig) post(path string) <-chan result {
	return r.start(r.t.Context(), http.MethodPost, path, "")
}

// open makes sure that a trunk is open and works, and that it is the one with this number.
func (r *rig) open(number int32) {
	r.t.Helper()
	<-r.post("/open")
	if got := <-r.post("/open"); got.status != http.StatusOK || r.openings.Load() != number {
		r.t.Fatalf("got %+v on trunk %d, want 200 on trunk %d", got, r.openings.Load(), number)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.served = nil
}

// cut closes all trunks.
func (r *rig) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.Close()
	}
}

func (r *rig) servedPaths() []string {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.served
}

func (r *rig) openTrunks() int64 {
	synctest.Wait()
	return r.server.byTraffic[r.Traffic].Connections()
}

func (r *rig) wantError(what string, ended <-chan result, want error) result {
	r.t.Helper()
	got := <-ended
	if !errors.Is(got.err, want) {
		r.t.Errorf("%s: got %+v, want %v", what, got, want)
	}
	return got
}

func (r *rig) wantStatus(what string, ended <-chan result, want int) {
	r.t.Helper()
	if got := <-ended; got.status != want {
		r.t.Errorf("%s: got %+v, want %d", what, got, want)
	}
}

func (r *rig) wantRunning(want int) {
	r.t.Helper()
	synctest.Wait()
	if got := int(r.running.Load()); got != want {
		r.t.Errorf("the leader runs %d requests, want %d", got, want)
	}
}

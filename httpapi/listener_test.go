package httpapi

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/feed"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/connection"
	"fencepost/scripts/testkit/herd"
)

// scriptedListener accepts any number of connections. Each sends one byte after send is closed, and
// disconnects after hangUp is.
type scriptedListener struct {
	net.Listener
	send, hangUp chan struct{}
}

func (l scriptedListener) Accept() (net.Conn, error) { return &scriptedConn{script: l}, nil }

type scriptedConn struct {
	net.Conn
	script scriptedListener
	sent   bool
}

func (c *scriptedConn) Read([]byte) (int, error) {
	if c.sent {
		<-c.script.hangUp
		return 0, io.EOF
	}
	<-c.script.send
	c.sent = true
	return 1, nil
}

func TestP15_ConnectionsBeginAndEndAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	synctest.Test(t, func(t *testing.T) {
		const connections = 4000
		script := scriptedListener{send: make(chan struct{}), hangUp: make(chan struct{})}
		l := Yielding(script)
		begun, ended := herd.New(connections), herd.New(connections)
		for range connections {
			c, _ := l.Accept()
			go func() {
				b := make([]byte, 1)
				if n, err := c.Read(b); n != 1 || err != nil {
					t.Errorf("the first read: got %d, %v", n, err)
				}
				begun.Ran()
				if _, err := c.Read(b); err != io.EOF {
					t.Errorf("the last read: got %v, want EOF", err)
				}
				ended.Ran()
			}()
		}
		synctest.Wait()
		close(script.send)
		if got := begun.MostInOneRound(); got > connectionsAtOnce {
			t.Errorf("%d first requests ran ahead of a heartbeat, want at most %d", got, connectionsAtOnce)
		}
		synctest.Wait()
		close(script.hangUp)
		if got := ended.MostInOneRound(); got > connectionsAtOnce {
			t.Errorf("%d disconnects ran ahead of a heartbeat, want at most %d", got, connectionsAtOnce)
		}
	})
}

// keptListener accepts any number of connections. Each sends one byte at once, and more after send is closed.
type keptListener struct {
	net.Listener
	send chan struct{}
}

func (l keptListener) Accept() (net.Conn, error) { return &keptConn{send: l.send}, nil }

type keptConn struct {
	net.Conn
	send chan struct{}
	sent bool
}

func (c *keptConn) Read([]byte) (int, error) {
	if c.sent {
		<-c.send
	}
	c.sent = true
	return 1, nil
}

func (c *keptConn) Write(b []byte) (int, error) { return len(b), nil }

func TestP15_RequestsOnOpenConnectionsBeginAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	synctest.Test(t, func(t *testing.T) {
		const connections = 4000
		send := make(chan struct{})
		l := Yielding(keptListener{send: send})
		second := herd.New(connections)
		for range connections {
			c, _ := l.Accept()
			go func() {
				b := make([]byte, 1)
				c.Read(b)
				c.Write(b)
				if n, err := c.Read(b); n != 1 || err != nil {
					t.Errorf("the second request: got %d, %v", n, err)
				}
				second.Ran()
			}()
		}
		synctest.Wait()

		close(send)

		if got := second.MostInOneRound(); got > requestsAtOnce {
			t.Errorf("%d requests ran ahead of a heartbeat, want at most %d", got, requestsAtOnce)
		}
	})
}

func TestAYieldingListenerHidesNoAbilityOfTheSocket(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	peer, err := net.Dial("tcp", tcp.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	c, err := Yielding(tcp).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	socket := connection.TCP(connection.With(t.Context(), c))
	if _, ok := socket.(*net.TCPConn); !ok {
		t.Errorf("a request's socket is a %T", socket)
	}
	if err := c.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, err := peer.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after CloseWrite the peer read %v, want EOF", err)
	}
}

// beatCounter tells a herd of the second flush of a quiet watch, which is its first beat.
type beatCounter struct {
	*httptest.ResponseRecorder
	beats   *herd.Herd
	flushes int
}

func (w *beatCounter) Flush() {
	w.flushes++
	if w.flushes == 2 {
		w.beats.Ran()
	}
}

func TestP15_QuietWatchesSendTheirPositionsAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	synctest.Test(t, func(t *testing.T) {
		const watches = 1000
		node := newMemory("n1")
		node.Feed = feed.New(100, watches)
		limits := DefaultLimits()
		limits.ClientOpen = watches
		h := New(node, Options{Limits: limits})
		defer h.Close()
		beats := herd.New(watches)
		began := time.Now()
		for range watches {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/watch", nil)
			go h.ServeHTTP(&beatCounter{ResponseRecorder: httptest.NewRecorder(), beats: beats}, r)
		}
		synctest.Wait()
		if got := node.Feed.Watchers(); got != watches {
			t.Fatalf("%d watches are open, want %d", got, watches)
		}
		got := beats.MostInOneRound()
		if got > admission.StepItems || time.Since(began) != watchBeat {
			t.Errorf("after %s, %d watches ran ahead of a heartbeat; want a few, after %s", time.Since(began), got, watchBeat)
		}
	})
}

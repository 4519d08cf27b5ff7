package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

// unpolledConn is a socket whose poller never reports input. A Read finds only what is there when it
// begins, and otherwise waits for its deadline.
type unpolledConn struct {
	net.Conn // an end of a pipe to which nobody writes

	mu    sync.Mutex
	input []byte
	reads int
}

func newUnpolledConn(t *testing.T) *unpolledConn {
	near, far := net.Pipe()
	go io.Copy(io.Discard, far)
	t.Cleanup(func() { far.Close() })
	return &unpolledConn{Conn: near}
}

func (c *unpolledConn) arrive(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.input = append(c.input, text...)
}

func (c *unpolledConn) Read(b []byte) (int, error) {
	c.mu.Lock()
	c.reads++
	n := copy(b, c.input)
	c.input = c.input[n:]
	c.mu.Unlock()
	if n > 0 {
		return n, nil
	}
	return c.Conn.Read(b)
}

// queueListener accepts the connections that are sent to it.
type queueListener struct {
	net.Listener
	conns chan net.Conn
}

func (l queueListener) Accept() (net.Conn, error) {
	c, open := <-l.conns
	if !open {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (l queueListener) Close() error {
	close(l.conns)
	return nil
}

func TestP15_RaftFindsInputThatThePollerHasNotReported(t *testing.T) {
	for _, side := range []string{"dialed", "accepted"} {
		t.Run(side, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				socket := newUnpolledConn(t)
				l := queueListener{conns: make(chan net.Conn)}
				dial := func(string, time.Duration) (net.Conn, error) { return socket, nil }
				layer := newStreamLayer(l, nil, dial, Options{ClusterID: "c1", Log: hclog.NewNullLogger()})
				defer layer.Close()
				connect := func() (net.Conn, error) { return layer.Dial("n2", time.Second) }
				if side == "accepted" {
					socket.arrive(layer.greeting)
					l.conns <- socket
					connect = layer.Accept
				}
				c, err := connect()
				if err != nil {
					t.Fatal(err)
				}

				for _, delay := range []time.Duration{time.Millisecond, 47 * time.Millisecond, time.Second} {
					c.SetDeadline(time.Now().Add(time.Minute))
					arrival := time.Now().Add(delay)
					time.AfterFunc(delay, func() { socket.arrive("beat") })
					b := make([]byte, 8)
					n, err := c.Read(b)
					if late := time.Since(arrival); string(b[:n]) != "beat" || err != nil || late > recheckEvery {
						t.Errorf("sent after %s: read %q, %v, %s late; want it within %s", delay, b[:n], err, late, recheckEvery)
					}
				}
			})
		})
	}
}

func TestARecheckingReadEndsAtItsCallersDeadline(t *testing.T) {
	// Each case lists deadlines. The first is set before the read, and each other one a millisecond later. 0: none.
	for _, deadlines := range []string{
		"-1s", "5ms", "70ms", "1m", "5ms 70ms", "70ms 5ms", "1m 5ms", "0 5ms", "5ms 0 1m",
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &recheckingConn{Conn: newUnpolledConn(t)}
			began := time.Now()
			var want time.Duration
			for i, text := range strings.Fields(deadlines) {
				want, _ = time.ParseDuration(text)
				var deadline time.Time
				if want != 0 {
					deadline = began.Add(want)
				}
				time.AfterFunc(time.Duration(i)*time.Millisecond, func() { c.SetReadDeadline(deadline) })
			}
			synctest.Wait()

			_, err := c.Read(make([]byte, 1))

			if got := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || got != max(0, want) {
				t.Errorf("deadlines %s: got %v after %s, want a timeout after %s", deadlines, err, got, want)
			}
		})
	}
}

func TestAnIdleConnectionStopsRechecking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket := newUnpolledConn(t)
		c := &recheckingConn{Conn: socket}
		began := time.Now()
		time.AfterFunc(time.Hour, func() { c.SetReadDeadline(time.Now()) })

		_, err := c.Read(make([]byte, 1))

		if got := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || got != time.Hour {
			t.Errorf("got %v after %s, want a timeout after an hour", err, got)
		}
		if want := int(recheckFor/recheckEvery) + 1; socket.reads != want {
			t.Errorf("the socket was read %d times, want %d", socket.reads, want)
		}
	})
}

package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/internal/connection"
	"fencepost/scripts/testkit/bubble"
)

// Above the limit, the connection ends that has been idle for longest, and none on which a request
// is being served.
func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	all := connection.NewPool(3)
	serving, end := make(chan struct{}), make(chan struct{})
	s := httptest.NewUnstartedServer(paced{http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			serving <- struct{}{}
			<-end
		}
		fmt.Fprint(w, "ok")
	}), all})
	s.Config.ConnState, s.Config.ConnContext = all.Changed, connection.With
	s.Start()
	defer s.Close()
	open := func() net.Conn {
		t.Helper()
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	ask := func(c net.Conn, path string) error {
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err == nil {
			_, err = io.ReadAll(resp.Body)
		}
		return err
	}
	ended := func(c net.Conn) bool {
		c.SetReadDeadline(time.Now().Add(10 * time.Second))
		_, err := c.Read(make([]byte, 1))
		return err == io.EOF
	}
	busy := open()
	answered := make(chan error, 1)
	go func() { answered <- ask(busy, "/long") }()
	<-serving
	first, second := open(), open()
	if err := ask(second, "/"); err != nil { // now the first is the oldest without a request
		t.Fatal(err)
	}
	if err := ask(open(), "/"); err != nil {
		t.Errorf("a fourth client is not served: %v", err)
	}
	if !ended(first) {
		t.Error("the idle connection was kept")
	}
	close(end)
	if err := <-answered; err != nil {
		t.Errorf("the request that was being served: %v", err)
	}
}

// A body may be slow, but it must not stop: not even if most of it came fast.
func TestP15_BodiesThatStopAreCutOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		server := NewServer(a.handler)
		served := make(chan error, 1)
		go func() { served <- server.Serve(p) }()
		send := func(pause time.Duration) (status string) {
			c, err := p.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			const size = 256 << 10
			fmt.Fprintf(c, "PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nFencing-Token: 1\r\nContent-Length: %d\r\n\r\n", size)
			c.Write(make([]byte, size-1))
			last := time.AfterFunc(pause, func() { c.Write([]byte{0}) })
			defer last.Stop()
			line, _ := bufio.NewReader(c).ReadString('\n')
			return strings.TrimSpace(line)
		}
		refused, err := p.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(refused, "POST /v1/nothing HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n")
		refused.SetReadDeadline(time.Now().Add(time.Hour))
		if line, err := bufio.NewReader(refused).ReadString('\n'); !strings.Contains(line, "404") {
			t.Errorf("a refused request whose body never comes: %q %v", line, err)
		}
		refused.Close()
		if got := send(bodyPause - time.Second); !strings.Contains(got, "412") { // nobody has a lease
			t.Errorf("after a short pause: %q", got)
		}
		if got := send(bodyPause + time.Second); !strings.Contains(got, "400") {
			t.Errorf("after a long pause: %q", got)
		}
		// net/http lingers for a moment on a connection with an unread body. Unlike Close, Shutdown waits for that.
		ctx, cancel := context.WithTimeout(t.Context(), bodyPause)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			t.Errorf("a connection stays: %v", err)
		}
		<-served
	})
}

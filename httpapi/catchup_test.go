package httpapi

import (
	"bufio"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/scripts/testkit/bubble"
)

// inProcess is a transport that calls a handler.
type inProcess struct{ http.Handler }

func (p inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestP13_ALaggingNodeAnswersEverythingOrAnError(t *testing.T) {
	for _, target := range []string{"/v1/watch?from=1&follow=false", "/v1/snapshot"} {
		bubble.Test(t, func(t *testing.T) {
			leader, follower := newMemory("n1"), newMemory("n2")
			follower.status.IsLeader = false
			atLeader := New(leader, Options{})
			defer atLeader.Close()
			atFollower := New(follower, Options{Nodes: inProcess{atLeader}})
			defer atFollower.Close()
			expect := func(when string, h *Handler, status int, text string) {
				t.Helper()
				w := httptest.NewRecorder()
				h.ServeHTTP(w, httptest.NewRequest("GET", target, nil))
				if w.Code != status || !strings.Contains(w.Body.String(), text) {
					t.Errorf("%s %s: got %d %q, want %d with %q", target, when, w.Code, w.Body, status, text)
				}
			}
			leader.story()
			expect("at a follower that stays behind", atFollower, 503, "not_ready")
			time.AfterFunc(time.Second, follower.story)
			expect("at a follower that catches up", atFollower, 200, "k/3")
			leader.onRead = func() error { return cluster.ErrNoLeader }
			expect("at a leader without a quorum", atLeader, 503, "no_leader")
			expect("at its follower", atFollower, 503, "no_leader")
		})
	}
}

func TestP13_AnInterruptedWatchOfThePastDoesNotLookComplete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		for i := range uint64(200) { // more than are written at once
			s.node.grant(token10(i), "h", 5000)
		}
		conn := s.l.dial()
		defer conn.Close()
		io.WriteString(conn, "GET /v1/watch?from=1&follow=false HTTP/1.1\r\nHost: localhost\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		s.node.Feed.End(cluster.ErrShuttingDown)
		if _, err := io.ReadAll(resp.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("got status %d and error %v, want a broken stream", resp.StatusCode, err)
		}
	})
}

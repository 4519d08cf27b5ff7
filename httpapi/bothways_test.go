package httpapi

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/trunk"
	"fencepost/httpapi/wire"
)

// alsoOnTrunks is the first line of a test of forwarding. It runs the test once more, with leaders that serve trunks.
// Otherwise the leaders of asLeader refuse them, as older releases do.
func alsoOnTrunks(t *testing.T, test func(*testing.T)) {
	if !onTrunks(t) {
		t.Run("on_trunks", func(t *testing.T) {
			t.Cleanup(func() {
				if _, used := usedTrunks.LoadAndDelete(topLevelName(t)); !used {
					t.Error("no request of the test came on a trunk")
				}
			})
			test(t)
		})
	}
}

// usedTrunks has the names of the tests in which a request has come on a trunk.
var usedTrunks sync.Map

func topLevelName(t *testing.T) string {
	name, _, _ := strings.Cut(t.Name(), "/")
	return name
}

func onTrunks(t *testing.T) bool { return strings.Contains(t.Name(), "/on_trunks") }

// warmUpLease is in the path of the requests of openTrunks, which only asLeader sees.
const warmUpLease = "/v1/leases/warm-up"

// asLeader makes a handler the leader n1, for either way of forwarding.
func asLeader(t *testing.T, h http.Handler) (leader http.Handler, closeTrunks func()) {
	serve := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shared := connection.IsShared(r.Context())
		connection.Placed(r.Context())
		if strings.HasPrefix(r.URL.Path, warmUpLease) {
			w.Header().Set(wire.HeaderNode, "n1")
			w.WriteHeader(map[bool]int{true: http.StatusOK, false: http.StatusTeapot}[shared])
			return
		}
		if shared {
			usedTrunks.Store(topLevelName(t), true)
		}
		h.ServeHTTP(w, r)
	})
	trunks := trunk.NewServer(serve)
	t.Cleanup(trunks.Close)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		traffic, isUpgrade := strings.CutPrefix(r.URL.Path, trunk.Path)
		switch {
		case !isUpgrade:
			serve(w, r)
		case !onTrunks(t):
			http.NotFound(w, r)
		default:
			x := &exchange{w: recorder{ResponseWriter: w}}
			upgrade := func() (net.Conn, io.Reader, error) { return x.upgrade(trunk.Protocol) }
			trunks.Serve(trunk.Opening{Request: r, Traffic: trunk.Traffic(traffic), Upgrade: upgrade, Recheck: func() error { return nil }})
		}
	}), trunks.Close
}

// openTrunks has a follower open its trunks, if the test is on trunks. Until then, it forwards short requests plainly.
func openTrunks(t *testing.T, follower http.Handler) {
	t.Helper()
	if onTrunks(t) {
		for verb, body := range map[string]string{"/acquire": acquireBody, "/release": `{"token":1}`} {
			untilOK(t, follower, warmUpLease+verb, body)
		}
		untilOK(t, follower, warmUpLease+"/acquire", `{"holder":"h","wait_ms":1000}`)
	}
}

func untilOK(t *testing.T, follower http.Handler, target, body string) {
	t.Helper()
	for range 10_000 {
		w := httptest.NewRecorder()
		follower.ServeHTTP(w, httptest.NewRequest(http.MethodPost, target, strings.NewReader(body)))
		if w.Code == http.StatusOK {
			return
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("no trunk was opened for", target)
}

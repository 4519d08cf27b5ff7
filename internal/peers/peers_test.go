package peers

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/wire"
)

// fakeNetwork answers with the status that describe returns. Without one, the node is silent.
type fakeNetwork struct {
	describe func(host string) *Status
	redials  atomic.Int32
}

func (n *fakeNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	s := n.describe(r.URL.Host)
	if s == nil {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	w.Header().Set(wire.HeaderNode, s.Name)
	w.Header().Set(wire.HeaderCluster, s.ClusterID)
	w.Header().Set(wire.HeaderLeader, "http://n1")
	err := json.NewEncoder(w).Encode(s)
	return w.Result(), err
}

func (n *fakeNetwork) CloseIdleConnections() { n.redials.Add(1) }

func statusOf(name string) *Status {
	return &Status{Name: name, ID: name, HTTPAddr: name, ClusterID: "c"}
}

func startMonitor(t *testing.T, view View, describe func(host string) *Status) *Monitor {
	view.ClusterID = "c"
	m := NewMonitor(Config{
		Client: NewClient(&fakeNetwork{describe: describe}, nil, nil, 2*time.Second, nil),
		View:   func() View { return view },
		URLs:   func() []string { return []string{"http://n1", "http://n2"} },
		Log:    hclog.NewNullLogger(),
	})
	go m.Run(t.Context())
	return m
}

func TestNoDetourLeadsToAnotherCluster(t *testing.T) {
	for cluster, want := range map[string]string{"c": "http://n1", "another": ""} {
		synctest.Test(t, func(t *testing.T) {
			m := startMonitor(t, View{}, func(host string) *Status { return &Status{HTTPAddr: host, ClusterID: cluster} })
			time.Sleep(time.Second)
			if got := m.Route("").URL; got != want {
				t.Errorf("with peers of cluster %q the route is %q, want %q", cluster, got, want)
			}
		})
	}
}

func TestAFollowerKeepsCheckingItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		m := startMonitor(t, View{Leader: Leader{ID: "n1", URL: "http://n1"}}, func(host string) *Status {
			if host == "n1" && silent.Load() {
				return nil
			}
			return statusOf(host)
		})
		for _, want := range []bool{false, true, false} {
			silent.Store(want)
			time.Sleep(6 * time.Second)
			if check, route := m.LeaderCheck(), m.Route("http://n1"); check.TimedOut != want || route.Relayed() != want {
				t.Errorf("the leader is silent: %v; the check is %+v, and the route %+v", want, check, route)
			}
		}
	})
}

func TestOverloadMakesNoLeaderUnreachable(t *testing.T) {
	for name, tt := range map[string]struct {
		perSecond           int
		timedOut, unreached bool
	}{
		"overload":                           {1000, true, false},
		"a firewall, and health probes":      {5, true, true},
		"a wrong address, and local clients": {1000, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			view := View{ID: "n1", Leader: Leader{ID: "n1", URL: "http://n1", IsSelf: true}, Members: []Member{{ID: "n2", URL: "http://n2"}}}
			m := startMonitor(t, view, func(host string) *Status {
				s := statusOf(host)
				s.LeaderCheck = &LeaderCheck{HTTPAddr: "n1", HTTPError: "no answer", TimedOut: tt.timedOut}
				return s
			})
			for range 5 * tt.perSecond {
				m.NoteRequest()
				time.Sleep(time.Second / time.Duration(tt.perSecond))
			}
			if why, _ := m.Unreached(); (why != "") != tt.unreached {
				t.Errorf("%s: got %q", name, why)
			}
		})
	}
}

func TestDerivedConnectionsAreDroppedWithTheOthers(t *testing.T) {
	answers := "n1"
	describe := func(string) *Status { return statusOf(answers) }
	c := NewClient(&fakeNetwork{describe: describe}, nil, nil, time.Minute, nil)
	var built []*fakeNetwork
	derived := c.Derive(func(http.RoundTripper) http.RoundTripper {
		built = append(built, &fakeNetwork{describe: describe})
		return built[len(built)-1]
	})
	for _, answers = range []string{"n1", "n1", "n2", "n2"} {
		r := httptest.NewRequest(http.MethodGet, "http://n1/v1/kv/k", nil)
		r.Header.Set(wire.HeaderForwarded, "n3")
		resp, err := derived.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	if len(built) != 2 || built[0].redials.Load() != 1 || built[1].redials.Load() != 0 {
		t.Errorf("%d transports were built, and the first was closed %d times", len(built), built[0].redials.Load())
	}
}

func TestConnectionsThatLeadToTheWrongNodeAreDropped(t *testing.T) {
	answers := "n1"
	network := &fakeNetwork{describe: func(string) *Status { return statusOf(answers) }}
	c := NewClient(network, nil, nil, time.Minute, nil)
	ask := func() { _, _ = c.Status(t.Context(), "http://n1") }
	forward := func() {
		_, _, _ = c.get(t.Context(), "http://n1", "/v1/kv/k", http.Header{wire.HeaderForwarded: {"n3"}})
	}
	for i, step := range []struct {
		answers string
		send    func()
		dropped bool
	}{{"n2", ask, true}, {"n1", ask, false}, {"n1", forward, false}, {"n2", forward, true}} {
		answers = step.answers
		step.send()
		if got := network.redials.Swap(0) > 0; got != step.dropped {
			t.Errorf("step %d: %s has answered for n1, and the connections were dropped: %v", i, answers, got)
		}
	}
}

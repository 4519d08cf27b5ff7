package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/httpapi/wire"
	"fencepost/internal/endpointlist"
	"fencepost/scripts/testkit/bubble"
)

// changingMembers is a network of six nodes that all serve, of which only some are members.
func changingMembers(t *testing.T) (net *network, setMembers func(...string)) {
	_, nodes := newCluster(t)
	var told atomic.Pointer[wire.Cluster]
	net = &network{t: t, nodes: make(map[string]http.Handler), faults: make(map[string]fault)}
	for _, name := range []string{"n1", "n2", "n3", "n4", "n5", "n6", "gateway1", "gateway2"} {
		net.nodes[name] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/v1/cluster":
				json.NewEncoder(w).Encode(told.Load())
			case "/livez":
				w.Header().Set(wire.HeaderCluster, "c")
			default:
				nodes["n1"].ServeHTTP(w, r)
			}
		})
	}
	setMembers = func(names ...string) {
		c := &wire.Cluster{ClusterID: "c", Index: valueOrZero(told.Load()).Index + 1}
		for _, name := range names {
			c.Nodes = append(c.Nodes, wire.Node{HTTPAddr: name})
		}
		told.Store(c)
	}
	setMembers("n1", "n2", "n3")
	return net, setMembers
}

// The node in use goes last, so no failure warns the client. The replaced machines drop all packets.
func TestP7_AHolderFollowsTheMembers(t *testing.T) {
	for _, endpoints := range []string{"n1", "n1,n2,n3"} {
		for _, ttl := range []time.Duration{4 * time.Second, 10 * time.Minute} {
			t.Run(endpoints+"/"+ttl.String(), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					net, setMembers := changingMembers(t)
					l := mustAcquire(t, newClient(t, []string{endpoints}, WithTransport(net)), "a", TTL(ttl))
					sleep(time.Minute)
					members := []string{"n1", "n2", "n3"}
					for i, name := range []string{"n4", "n5", "n6"} {
						old := members[2-i]
						members[2-i] = name
						setMembers(members...)
						net.set(blackHole, old)
						sleep(10 * time.Second)
					}
					sleep(ttl)
					for range 2 { // a rolling restart of the new nodes
						for _, name := range members {
							net.set(blackHole, name)
							sleep(20 * time.Second)
							net.set(nil, name)
							sleep(20 * time.Second)
						}
					}
					if err := l.Err(); err != nil {
						t.Fatal(err)
					}
				})
			})
		}
	}
}

func TestSeveralGatewaysAreBypassedOnlyOnceAMemberHasLeft(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		net, setMembers := changingMembers(t)
		c := newClient(t, []string{"gateway1", "gateway2"}, WithTransport(net))
		l := mustAcquire(t, c, "a", TTL(time.Minute))
		sleep(time.Minute)
		if got := net.requests("", "n1", "n2", "n3"); len(got) > 0 {
			t.Fatalf("sent %+v", got)
		}
		setMembers("n4", "n2", "n3")
		sleep(10 * time.Second)
		net.set(reset, "gateway1", "gateway2")
		sleep(2 * time.Minute)
		if err := l.Err(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAnElectionOutlastsAnOutage(t *testing.T) {
	for name, opts := range map[string][]Option{"defaults": nil, "impatient": {WithConnectTimeout(time.Second), WithPatience(time.Second)}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, up := unreachable(t, opts...)
				e := NewElection(c, "e")
				if _, err := e.Campaign(within(t, time.Minute), "v"); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrUnavailable) {
					t.Fatalf("got %v, want the end of the context", err)
				}
				time.AfterFunc(15*time.Minute, up)
				led := make(chan error)
				go func() { _, err := e.Campaign(t.Context(), "v"); led <- err }()
				for leader, err := range e.Observe(t.Context()) {
					if err != nil {
						t.Error(err)
					}
					if leader.Value == "v" {
						break
					}
				}
				if err := <-led; err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestWhatHasNoLimitOutlastsAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, up := unreachable(t)
		if _, err := c.GetLease(t.Context(), "a"); !errors.Is(err, ErrUnavailable) {
			t.Fatalf("the fault did not land: %v", err)
		}
		time.AfterFunc(15*time.Minute, up)
		got := make(chan error)
		go func() { _, err := c.Grant(t.Context(), "a", Wait(Forever)); got <- err }()
		for _, err := range c.Watch(t.Context(), Watch{From: 1}) {
			if err != nil {
				t.Error(err)
			}
			break
		}
		if err := <-got; err != nil {
			t.Fatal(err)
		}
	})
}

// unreachable is a client that makes no connection until up is called.
func unreachable(t *testing.T, opts ...Option) (c *Client, up func()) {
	_, nodes := newCluster(t)
	_, net := connect(t, nodes)
	var reachable atomic.Bool
	c, _ = connect(t, nodes, append(opts, WithTransport(roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if !reachable.Load() {
			return nil, errors.New("connection refused")
		}
		return net.RoundTrip(r)
	})))...)
	c.caller.Config.CustomTransport = false // so that a failure counts as not sent
	return c, func() { reachable.Store(true) }
}

func TestEndpointsAndTokensAsPeopleTypeThem(t *testing.T) {
	for typed, want := range map[string]string{
		" a:1 \r\n": "http://a:1", "a, https://b ,": "https://a https://b", "https://a/fencepost/": "https://a/fencepost", "a:1//x/y%2Fz": "http://a:1/x/y%2Fz",
	} {
		if got, err := endpoints.Parse([]string{typed}, endpointlist.Settings{}); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: got %q, %v; want %s", typed, got, err, want)
		}
	}
	n := newNode(t, ok(granted))
	for _, token := range []string{"secret\n", "secret\r\n", " \tsecret ", "\ufeffsecret\r"} {
		if _, err := newClient(t, []string{n.URL + "/sub/"}, WithBearerToken(token)).Grant(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range n.requests() {
		if got := r.Header.Get("Authorization"); got != "Bearer secret" || !strings.HasPrefix(r.URL.Path, "/sub/v1/") {
			t.Errorf("%s with %q", r.URL, got)
		}
	}
	for _, bad := range [][2]string{
		{"a", "secret\nsecret"}, {"a", "secreté"}, {"a", "\n"}, {"http://u:secret@a"}, {"http://u:secret,x@a"}, {"u:secret%@a"}, {"a?token=secret"},
	} {
		if _, err := New(bad[:1], WithBearerToken(bad[1])); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

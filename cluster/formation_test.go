package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cluster/feed"
)

// peer is another node as this one sees it over HTTP.
func peer(t *testing.T, f PeerStatus, joined *[]string) string {
	t.Helper()
	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	f.HTTPAddr = strings.TrimPrefix(server.URL, "http://")
	mux.HandleFunc("GET "+PeerStatusPath, func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(f) })
	mux.HandleFunc("POST "+MembersPath, func(w http.ResponseWriter, r *http.Request) {
		var body struct{ ID string }
		json.NewDecoder(r.Body).Decode(&body)
		*joined = append(*joined, body.ID)
	})
	return server.URL
}

// P9 rests on this: a cluster is formed once, by one node, with everybody
// there; and a node without a cluster never invents one beside an existing one.
func TestP9_Formation(t *testing.T) {
	fresh := func(name string) PeerStatus { return PeerStatus{Name: name, ID: name + "-id", RaftAddr: name + ":1"} }
	member := func(name, cluster string, members ...string) PeerStatus {
		f := fresh(name)
		f.ClusterID, f.Members = cluster, members
		return f
	}
	tests := []struct {
		name    string
		self    string
		peers   []PeerStatus
		dead    bool // one more peer is named that does not answer
		expect  int
		cluster string // entered; "new": formed
		joins   bool
		why     string
	}{
		{name: "smallest name forms", self: "a", peers: []PeerStatus{fresh("b"), fresh("c")}, expect: 3, cluster: "new"},
		{name: "others wait", self: "b", peers: []PeerStatus{fresh("a"), fresh("c")}, expect: 3, why: "node a is to form"},
		{name: "not before all answer", self: "a", peers: []PeerStatus{fresh("b"), fresh("c")}, dead: true, expect: 3, why: "answer: start them"},
		{name: "not with too few", self: "a", peers: []PeerStatus{fresh("b")}, expect: 3, why: "2 of 3"},
		{name: "not with one name twice", self: "a", peers: []PeerStatus{fresh("b"), {Name: "b", ID: "b2-id"}}, expect: 3, why: "two nodes are named"},
		{name: "named by the one that formed it", self: "b", peers: []PeerStatus{member("a", "X", "a-id", "b-id", "c-id"), fresh("c")}, expect: 3, cluster: "X"},
		{name: "wiped: joins, though its name is the smallest", self: "a", peers: []PeerStatus{member("b", "X", "old-id", "b-id", "c-id"), member("c", "X", "old-id", "b-id", "c-id")}, expect: 3, cluster: "X", joins: true},
		{name: "joins though another peer is away", self: "a", peers: []PeerStatus{member("b", "X", "b-id", "c-id")}, dead: true, expect: 3, cluster: "X", joins: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cfg := DefaultConfig()
			cfg.Name, cfg.RaftAddr, cfg.HTTPAddr, cfg.Expect = tt.self, tt.self+":1", tt.self+":2", tt.expect
			n := newNode(cfg, http.DefaultTransport)
			defer n.life.Close()
			n.identity.Set(datadir.Identity{Name: tt.self, ID: tt.self + "-id"})
			var joined []string
			n.cfg.Peers = []string{peer(t, n.PeerStatus(), &joined)} // itself, as others see it
			for _, f := range tt.peers {
				n.cfg.Peers = append(n.cfg.Peers, peer(t, f, &joined))
			}
			if tt.dead {
				n.cfg.Peers = append(n.cfg.Peers, "http://"+freeAddrs(t, 1)[0])
			}
			id, why := n.registrar.findClusterOnce(t.Context())
			switch {
			case tt.cluster == "new":
				if id.ClusterID == "" || len(id.Bootstrap) != tt.expect {
					t.Fatalf("formed %+v (%s)", id, why)
				}
			case id.ClusterID != tt.cluster || len(id.Bootstrap) > 0:
				t.Fatalf("entered %+v, want cluster %q (%s)", id, tt.cluster, why)
			}
			if !strings.Contains(why, tt.why) {
				t.Fatalf("waits for %q, want %q", why, tt.why)
			}
			if tt.joins != (len(joined) == 1 && joined[0] == n.identity.Get().ID) {
				t.Fatalf("asked to join: %v", joined)
			}
		})
	}
}

// Behind NAT, a machine may reach all public addresses but its own.
func TestANodeThatCannotReachItselfSaysSo(t *testing.T) {
	own := freeAddrs(t, 1)[0]
	for _, advertised := range []string{own, "another-spelling:2"} {
		cfg := DefaultConfig()
		cfg.Name = "a"
		cfg.HTTPAddr = advertised
		cfg.Peers = []string{"http://" + own, peer(t, PeerStatus{Name: "b", ID: "b-id"}, new([]string))}
		n := newNode(cfg, http.DefaultTransport)
		defer n.life.Close()
		n.identity.Set(datadir.Identity{Name: "a", ID: "a-id"})

		id, why := n.registrar.findClusterOnce(t.Context())

		if id.ClusterID != "" {
			t.Errorf("formed %+v", id)
		}
		for _, want := range []string{"no answer from http://" + own, "must reach its own address", "loopback"} {
			if !strings.Contains(why, want) {
				t.Errorf("waits for %q, want %q", why, want)
			}
		}
	}
}

// A node with an empty directory and the smallest name, which would form a cluster, is
// started beside one that exists and is asked to form one of its own, as by a wrong
// flag: --expect 1, and only peers that have a cluster or none but itself that answers.
func TestNobodyFormsASecondCluster(t *testing.T) {
	member := PeerStatus{Name: "n1", ID: "n1-id", RaftAddr: "n1:1", ClusterID: "X", Members: []string{"n1-id", "n2-old"}}
	var joined []string
	existing := peer(t, member, &joined)
	dead := "http://" + freeAddrs(t, 1)[0]
	for name, peers := range map[string][]string{
		"with the cluster":                   {existing},
		"with it and a peer that is away":    {existing, dead},
		"with none but a peer that is away":  {dead},
		"with it last, and one that is away": {dead, existing},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := DefaultConfig()
			cfg.Name, cfg.RaftAddr, cfg.HTTPAddr, cfg.Expect = "a", "a:1", "a:2", 1
			n := newNode(cfg, http.DefaultTransport)
			defer n.life.Close()
			n.identity.Set(datadir.Identity{Name: "a", ID: "a-id"})
			n.cfg.Peers = append(peers, peer(t, n.PeerStatus(), &joined))
			id, why := n.registrar.findClusterOnce(t.Context())
			if len(id.Bootstrap) > 0 || id.ClusterID != "" && id.ClusterID != "X" {
				t.Fatalf("formed %+v (%s)", id, why)
			}
		})
	}
}

// A data directory belongs to one cluster for good: with the log of another one's node,
// or of another node, it does not start.
func TestAnotherClustersDirectoryDoesNotStart(t *testing.T) {
	open := func(cfg Config) (*Node, error) {
		cfg.Peers, cfg.Expect = []string{"http://127.0.0.1:1"}, 1
		cfg.Exit = func(why string) { t.Errorf("a node ended itself: %s", why) }
		return Open(cfg)
	}
	made := make([]Config, 2)
	for i, addr := range freeAddrs(t, 2) {
		cfg := DefaultConfig()
		cfg.Name, cfg.DataDir, cfg.RaftAddr, cfg.HTTPAddr = "n1", t.TempDir(), addr, "127.0.0.1:1"
		made[i] = cfg
		d, err := datadir.Open(cfg.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		id := datadir.Identity{Version: datadir.Version, Name: "n1", ID: fmt.Sprintf("n1-%d", i), ClusterID: fmt.Sprintf("%032d", i+1)}
		id.Bootstrap = []datadir.Server{{ID: id.ID, Addr: addr}}
		if err := d.Save(id); err != nil {
			t.Fatal(err)
		}
		d.Close()
		n, err := open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for deadline := time.Now().Add(20 * time.Second); n.lead.ready.term() == 0; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("no leader in 20 s")
			}
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
	b, err := os.ReadFile(made[1].DataDir + "/node.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(made[0].DataDir+"/node.json", b, 0o600); err != nil {
		t.Fatal(err)
	}
	n, err := open(made[0])
	if err == nil {
		n.Close()
		t.Fatal("it started with the log of one cluster and the identity of another")
	}
	if !strings.Contains(err.Error(), "wipe the data directory") {
		t.Errorf("it does not say what to do: %v", err)
	}
}

// A removed node starts as one, without Raft: it opens no port for it, and is not ready.
func TestRestartsAsRemoved(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Name, cfg.DataDir, cfg.HTTPAddr, cfg.RaftAddr = "n1", t.TempDir(), "127.0.0.1:1", freeAddrs(t, 1)[0]
	cfg.Peers, cfg.Expect = []string{"http://127.0.0.1:1"}, 1
	cfg.Exit = func(why string) { t.Errorf("a node ended itself: %s", why) }
	d, err := datadir.Open(cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Save(datadir.Identity{Version: datadir.Version, Name: "n1", ID: "n1-1", ClusterID: "X", Removed: true}); err != nil {
		t.Fatal(err)
	}
	d.Close()
	n, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if n.life.Member() != nil {
		t.Fatal("it runs Raft")
	}
	if err := n.Ready(); err == nil || !strings.Contains(err.Error(), "removed") {
		t.Errorf("ready: %v", err)
	}
	if err := n.Live(); err != nil { // a supervisor would restart it for ever
		t.Errorf("live: %v", err)
	}
	if f := n.PeerStatus(); !f.Removed || f.Members != nil {
		t.Errorf("it tells others %+v", f)
	}
	if s := n.Status(); !s.Removed || s.LeaderURL != "" {
		t.Errorf("status %+v", s)
	}
	if _, err := n.Read(t.Context(), true, nil); err == nil {
		t.Error("it answers a stale read")
	}
	if _, err := n.Watch(0, feed.Selection{Kinds: feed.AllButRenewals}); err == nil {
		t.Error("it opens a watch")
	}
}

// The runbook quotes this line of an empty node's status.
func TestAJoinWithoutALeaderFailsInPlainWords(t *testing.T) {
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"title":"No leader can be reached","status":503,"code":"no_leader"}`, http.StatusServiceUnavailable)
	}))
	defer member.Close()
	n := newNode(DefaultConfig(), http.DefaultTransport)
	defer n.life.Close()

	err := n.registrar.askOneToJoin(t.Context(), member.URL)

	if err == nil || !strings.HasSuffix(err.Error(), ": No leader can be reached") {
		t.Errorf("got %v", err)
	}
}

package forward

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/go-json-experiment/json"

	"fencepost/cluster"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/memcluster"
)

func TestNoDetourLeadsToAnotherCluster(t *testing.T) {
	node := memcluster.New().Node("n3")
	for id, want := range map[string]bool{node.Status().ClusterID: true, "another": false} {
		leader := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(wire.HeaderCluster, id)
			w.Header().Set(wire.HeaderLeader, "http://"+r.Host)
			json.MarshalWrite(w, cluster.PeerStatus{HTTPAddr: r.Host})
		}))
		defer leader.Close()
		p := &probes{node: node, peers: func() []string { return []string{leader.URL} }, transport: &http.Transport{DisableKeepAlives: true}}
		var found hop
		for deadline := time.Now().Add(time.Minute); found.url == "" && time.Now().Before(deadline); {
			if found = p.find(t.Context(), cluster.Status{}, hop{}, true); !want {
				break
			}
		}
		if got := found.url == leader.URL; got != want {
			t.Errorf("a leader of cluster %q: found %+v", id, found)
		}
	}
}

package cluster

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fencepost/cluster/datadir"
	"fencepost/httpapi/wire"
)

// peerOfVersion is a running node n2. It has a stored record of a very old n3.
func peerOfVersion(t *testing.T, clusterID, version string) (url string) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(wire.HeaderNode, "n2")
		json.NewEncoder(w).Encode(wire.Cluster{ClusterID: clusterID, Nodes: []wire.Node{{Name: "n3", Version: "0.1.0"}, {Name: "n2", Version: version}}})
	}))
	t.Cleanup(peer.Close)
	return peer.URL
}

// refusesToStart repeats the check, because on a stalled machine a peer can seem silent.
func refusesToStart(t *testing.T, cfg Config) bool {
	for range 10 {
		if err := CheckPeerVersions(t.Context(), cfg); err != nil {
			return strings.Contains(err.Error(), "0.13.0")
		}
	}
	return false
}

func TestANodeRefusesToStartBesideAnOldMember(t *testing.T) {
	for version, want := range map[string]bool{
		"0.1.0": true, "0.4.0-dev": true, "0.5.0+1a2b3c4": true,
		"0.6.0-dev": false, "0.10.0": false, "0.13.0": false, "0.50.0": false, "1.0.5": false, "": false,
	} {
		cfg := Config{DataDir: t.TempDir(), Peers: []string{"http://127.0.0.1:1", peerOfVersion(t, "c1", version)}}
		if got := refusesToStart(t, cfg); got != want {
			t.Errorf("beside %q: refused %t, want %t", version, got, want)
		}
	}
}

func TestOnlyAnOldNodeOfItsOwnClusterBlocksAStart(t *testing.T) {
	for clusterID, want := range map[string]bool{"c1": true, "other": false} {
		dir, err := datadir.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		id, err := dir.Identity("n1")
		if err != nil {
			t.Fatal(err)
		}
		id.ClusterID = "c1"
		id.Known = []string{peerOfVersion(t, clusterID, "0.5.0")}
		if err := dir.Save(id); err != nil {
			t.Fatal(err)
		}
		if got := refusesToStart(t, Config{DataDir: dir.Path}); got != want {
			t.Errorf("beside a node of cluster %s: refused %t, want %t", clusterID, got, want)
		}
	}
}

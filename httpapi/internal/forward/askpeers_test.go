package forward

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/client"
	"fencepost/internal/peers"
	"fencepost/scripts/testkit/memcluster"
)

// silentNetwork drops all packets, like the way to a machine that is off.
type silentNetwork struct{}

func (silentNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

type onePeer struct{}

func (onePeer) PeerMonitor() *peers.Monitor {
	return peers.NewMonitor(peers.Config{
		Client: peers.NewClient(silentNetwork{}, nil, nil, defaultTimeout, nil),
		URLs:   func() []string { return []string{"http://n2"} },
	})
}

func TestASilentPeerLeavesTimeToAnswerTheClient(t *testing.T) {
	node := memcluster.New().Node("n1")
	synctest.Test(t, func(t *testing.T) {
		f := New(node, Options{Nodes: silentNetwork{}, Peers: onePeer{}, Log: hclog.NewNullLogger()})
		defer f.Close()
		began := time.Now()
		f.AskPeers(t.Context(), "/v1/refusals", func([]byte, uint64) { t.Error("got an answer") })
		if took := time.Since(began); took == 0 || took > client.DefaultAttemptTimeout/2 {
			t.Errorf("it waited for %s, and a client's attempt ends after %s", took, client.DefaultAttemptTimeout)
		}
	})
}

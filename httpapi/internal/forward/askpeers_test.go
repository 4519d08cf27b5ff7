package forward

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/memcluster"
)

// silentNetwork drops all packets, like the way to a machine that is off.
type silentNetwork struct{}

func (silentNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestASilentPeerLeavesTimeToAnswerTheClient(t *testing.T) {
	node := memcluster.New().Node("n1")
	synctest.Test(t, func(t *testing.T) {
		peers := func() []string { return []string{"http://n2"} }
		f := &Forwarder{node: node, transport: silentNetwork{}, detours: &detours{probes: &probes{peers: peers}}}
		began := time.Now()
		f.AskPeers(t.Context(), "/v1/refusals", func([]byte, uint64) { t.Error("got an answer") })
		if took := time.Since(began); took == 0 || took > client.DefaultAttemptTimeout/2 {
			t.Errorf("it waited for %s, and a client's attempt ends after %s", took, client.DefaultAttemptTimeout)
		}
	})
}

package push

import (
	"net/http"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

func TestAStatusRequestDoesNotNeedTheBasicSignature(t *testing.T) {
	header := signStatusRequest("secret", "n1:7001")
	spoiled := strings.TrimPrefix(header.Get("Authorization"), "Fencepost-Node ") + "0"
	proof := access.Proof{Basic: spoiled, Extended: header.Get(wire.HeaderSignatures)}
	node := access.Policy{NodeSecret: "secret"}
	if _, err := node.Check(proof, access.Request{Method: http.MethodGet, Host: "n1:7001", Target: cluster.PeerStatusPath}, http.NoBody); err != nil {
		t.Error(err)
	}
}

package client

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/client/internal/call"
	"fencepost/httpapi"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

// newGuarded is a client that may acquire a/ and b/, and a function that takes a/ away. It needs a bubble.
func newGuarded(t *testing.T) (c *Client, net *network, revoke func()) {
	path := filepath.Join(t.TempDir(), "auth.yaml")
	allow := func(prefixes ...string) {
		if err := access.Edit(path, func(p *access.Policy) error {
			p.Principals["job"] = &access.Principal{TokenHash: access.Hash("token"), Acquire: prefixes}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	allow("a/", "b/")
	source := must(access.Open(path, hclog.NewNullLogger()))
	go source.Run(t.Context())
	cluster, nodes := memcluster.New(), map[string]http.Handler{}
	t.Cleanup(cluster.Close)
	for _, name := range []string{"n1", "n2", "n3"} {
		h := httpapi.New(cluster.Node(name), httpapi.Options{Access: source})
		t.Cleanup(h.Close)
		nodes[name] = h
	}
	c, net = connect(t, nodes, WithBearerToken("token"))
	return c, net, func() { allow("b/") }
}

func TestARevokedPrefixCostsNoOtherLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, net, revoke := newGuarded(t)
		var revoked, kept []*Lease
		for i := range 20 {
			revoked, kept = append(revoked, mustAcquire(t, c, fmt.Sprint("a/", i))), append(kept, mustAcquire(t, c, fmt.Sprint("b/", i)))
		}
		revoke()
		sleep(4 * ttl)
		for i := range kept {
			if mustHold(t, kept[i]); !errors.Is(revoked[i].Err(), ErrLost) {
				t.Errorf("%s has %v", revoked[i].Name(), revoked[i].Err())
			}
		}
		if n := len(net.requests("/v1/renew")); n > 60 {
			t.Errorf("%d requests: the leases were not renewed together", n)
		}
	})
}

func TestAStandbyThatIsRevokedAfterManyAttemptsIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, net, revoke := newGuarded(t)
		must(c.Grant(t.Context(), "a/1", TTL(time.Hour)))
		time.AfterFunc(2*call.PollTime+5*time.Second, revoke)
		_, err := c.Acquire(t.Context(), "a/1", Wait(Forever))
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != wire.CodeForbidden || errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want a refusal", err)
		}
		if sleep(time.Minute); len(net.requests("/acquire")) < 4 || len(net.requests("/cancel")) > 0 {
			t.Errorf("sent %v and %v", net.requests("/acquire"), net.requests("/cancel"))
		}
	})
}

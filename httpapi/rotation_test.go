package httpapi

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

// editPermissions changes the file, and waits until it has been reloaded. It needs a bubble, and Source.Run.
func (a *api) editPermissions(edit func(*access.Policy)) {
	a.t.Helper()
	changed := a.handler.auth.access.Changed()
	if err := access.Edit(a.node.permissionsFile, func(p *access.Policy) error { edit(p); return nil }); err != nil {
		a.t.Fatal(err)
	}
	<-changed
}

func TestAnOldTokenExpiresEverywhereWithoutAReload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var audit bytes.Buffer
		var writing sync.Mutex
		a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &audit, Mutex: &writing}))
		go a.handler.auth.access.Run(t.Context())
		old, until := bearer("all"), time.Now().Add(20*time.Second).UTC()
		a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":600000}`, "Authorization", old).is(200, "")
		waits := a.start(1, "jobs/a", `{"holder":"y","wait_ms":60000}`, "Authorization", old)
		stream := a.openStream("Authorization", old)
		stream.ask(getLine, "")
		watcher := &service.Caller{Authorizer: a.handler.authorizer, Principal: "all", Bearer: "allall"}

		a.editPermissions(func(p *access.Policy) {
			one := p.Principals["all"]
			one.TokenHash, one.OldTokenHash, one.OldTokenExpires = access.Hash("new"), one.TokenHash, until
		})
		stream.ask(getLine, "")
		a.do("GET", "/v1/whoami", "", "Authorization", old).is(200, "").has("old_token", true).has("token_expires", until.Format(time.RFC3339))
		writing.Lock()
		logged := audit.String()
		writing.Unlock()
		if got := strings.Count(logged, "old token used"); got != 1 || !watcher.StillWatches("") {
			t.Errorf("still watches: %t; want one line about the old token in\n%s", watcher.StillWatches(""), logged)
		}

		if (<-waits).is(401, "unauthenticated"); !time.Now().Equal(until) {
			t.Errorf("the wait ended at %s, want %s", time.Now(), until)
		}
		stream.send(getLine)
		stream.endsWith(wire.CodeUnauthenticated)
		if watcher.StillWatches("") {
			t.Error("a watch outlives its token")
		}
		if got := a.do("GET", "/v1/whoami", "", "Authorization", old).is(401, "unauthenticated"); !bytes.Contains(got.raw, []byte("expired at")) {
			t.Errorf("no reason in %s", got.raw)
		}
		a.do("GET", "/v1/whoami", "", "Authorization", "Bearer new").is(200, "").has("principal", "all")
	})
}

func TestWhatIsOpenEndsWithItsCertificateOrNodeSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		go a.handler.auth.access.Run(t.Context())
		const target, body = "/v1/leases/jobs/a/acquire", `{"holder":"y","wait_ms":60000}`
		a.do("POST", target, `{"holder":"x","ttl_ms":600000}`, "Authorization", bearer("all")).is(200, "")
		signed := []string{"Authorization", a.signed("POST", target, body, "worker"), wire.HeaderPrincipal, "worker"}
		waits := a.start(1, "jobs/a", body, signed...)
		watchers := []*service.Caller{
			{Authorizer: a.handler.authorizer, Node: true, NodeSecret: a.handler.auth.access.Policy().NodeSecret},
			{Authorizer: a.handler.authorizer, Principal: "watcher", Certificate: "old.example"},
		}
		for i, want := range []bool{true, false} {
			a.editPermissions(func(p *access.Policy) {
				p.OldNodeSecret, p.Principals["watcher"].Certificate = "", "new.example"
				if i == 0 {
					p.NodeSecret, p.OldNodeSecret, p.Principals["watcher"].Certificate = access.NewSecret(), p.NodeSecret, "old.example"
				}
			})
			for _, c := range watchers {
				if c.StillWatches("jobs/") != want {
					t.Errorf("step %d: %+v still watches: %t", i+1, c, !want)
				}
			}
		}
		(<-waits).is(504, "outcome_unknown") // so its client repeats it
		a.do("POST", target, body, signed...).is(401, "unauthenticated")
	})
}

func TestOnlyNodesCanNameAClientsAddress(t *testing.T) {
	var audit bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &audit}))
	proof := a.handler.auth.access.Policy().Prove(access.Request{Method: "HEAD", Host: "example.com", Target: "/v1/snapshot", Principal: "archive"}, "198.51.100.7:9", nil)
	for _, tt := range []struct{ authorization, client, want string }{
		{"Fencepost-Node " + proof.Basic, proof.Client, "backup: principal=archive from=198.51.100.7:9 via=192.0.2.1:1234 method"},
		{"Fencepost-Node " + proof.Basic, "203.0.113.1:9", "from=192.0.2.1:1234 method"},
		{bearer("archive"), proof.Client, "from=192.0.2.1:1234 method"},
	} {
		audit.Reset()
		a.do("HEAD", "/v1/snapshot", "", "Authorization", tt.authorization, wire.HeaderPrincipal, "archive", wire.HeaderSignatures, proof.Extended, wire.HeaderClient, tt.client)
		if !strings.Contains(audit.String(), tt.want) {
			t.Errorf("got %q, want %q in it", &audit, tt.want)
		}
	}
}

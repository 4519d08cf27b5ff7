//go:build conformance && linux

package conformance

import (
	"encoding/json"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/testtools"
)

func revokedWaiter(s *scene) {
	c := s.secured()
	edits := map[string]string{"revoke": "--acquire=" + s.prefix, "rotate": "--keep-old=0s", "remove": "--output=json"}
	tokens := map[string]string{}
	for name := range edits {
		token, err := c.AddPrincipal(name, s.permissions()...)
		s.must(err)
		tokens[name] = token
	}
	c.StartAll()
	admin, err := client.New(c.URLs(), client.WithTLS(c.TLS), client.WithBearerToken(c.Token), client.WithConnectTimeout(patience))
	s.must(err)
	s.Cleanup(func() { admin.Close() })
	s.observer = admin
	s.take(s.name("job"))
	// All start before the first one waits. A client repeats a wait after 20 seconds, and if
	// its token ends just then, it can't learn what became of the former attempt.
	adapters := map[string]*adapter{}
	for name, token := range tokens {
		adapters[name] = s.connect(fields{"endpoints": strings.Join(c.URLs(), ","), "tls_ca": c.CAFile, "auth_token": token})
	}
	waits := map[string]*call{}
	for name, a := range adapters {
		waits[name] = a.ask(s.name("job"), time.Hour, time.Hour)
	}
	s.queue(s.name("job"), len(waits))
	for name, flag := range edits {
		s.must(exec.Command(testtools.Program(s), "auth", name, name, flag, "--auth-file", c.AuthFile).Run())
	}
	waits["revoke"].want("refused " + string(wire.CodeForbidden))
	waits["remove"].want("refused " + string(wire.CodeForbidden))
	waits["rotate"].want("refused " + string(wire.CodeUnauthenticated))
	s.queue(s.name("job"), 0)
}

// A long wait has many attempts, and the outcome of the earlier ones is unknown until a node says otherwise.
func revokedAfterSeveralAttempts(s *scene) {
	a := s.connect()
	for _, code := range []wire.Code{wire.CodeForbidden, wire.CodeUnauthenticated} {
		name := s.name(string(code))
		status, title := code.HTTP()
		body, err := json.Marshal(wire.Problem{Status: status, Title: title, Code: code, Reason: wire.ReasonCancelled})
		s.must(err)
		ours := func(x *exchange) bool { return acquires(x) && strings.Contains(x.URL.Path, string(code)) }
		s.proxy.Inject(ours, func(x *exchange) {
			x.Reply(&faultproxy.Answer{Status: status, Header: http.Header{"Content-Type": {wire.ContentTypeProblem}, wire.HeaderNode: {"n1"}}, Body: body})
		})
		lost := s.proxy.Inject(faultproxy.First(ours), faultproxy.Refuse(wire.CodeOutcomeUnknown))
		a.ask(name, time.Hour, forever).want("refused " + string(code))
		lost.Landed(s)
	}
	equal(s, "cancels", len(s.proxy.Seen(cancels)), 0)
}

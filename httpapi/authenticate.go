package httpapi

import (
	"cmp"
	"io"
	"net/http"
	"strings"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// authenticator finds out who asks.
type authenticator struct {
	access  *access.Source // nil: nobody has to say
	address string         // of this node
	tls     *certs.Source  // nil: plain HTTP
}

// handshake is what the client of a request has proved by TLS.
func (a authenticator) handshake(r *http.Request) service.Handshake {
	if a.tls == nil {
		return service.Handshake{}
	}
	return service.Handshake{Trust: a.tls, State: r.TLS}
}

// identify fills in the caller. Headers that only nodes may set are ignored from everybody else.
func (a authenticator) identify(r *http.Request, c *service.Caller) error {
	if a.access == nil {
		return nil
	}
	p := a.access.Policy()
	c.Policy = p
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch {
	case scheme == forward.SchemeOfNodes:
		path, query := forward.RawTarget(r)
		proof := access.Proof{Basic: secret, Extended: r.Header.Get(wire.HeaderSignatures), Client: r.Header.Get(wire.HeaderClient)}
		proven, err := p.Check(proof, access.Request{
			Method: r.Method, Host: r.Host, Target: path + query, Principal: r.Header.Get(wire.HeaderPrincipal),
		}, cmp.Or[io.ReadCloser](r.Body, http.NoBody))
		if err != nil {
			return c.Deny(err.Error())
		}
		if a.address != "" && r.Host != a.address && r.Header.Get(wire.HeaderPrincipal) != "" {
			return c.Deny("the request was sent to another node")
		}
		if r.ContentLength != 0 {
			r.Body = proven.Body
		}
		if proven.Client != "" {
			c.From, c.Via = proven.Client, c.From
		}
		c.Node, c.NodeSecret, c.Principal = true, proven.Secret, r.Header.Get(wire.HeaderPrincipal)
		return nil
	case strings.EqualFold(scheme, "Bearer"), strings.EqualFold(scheme, "Basic"):
		c.Bearer = strings.TrimSpace(secret)
		if _, password, ok := r.BasicAuth(); ok { // all that some programs can send, such as Terraform
			c.Bearer = password
			if p.Token(password).Principal == "" { // base64 carries a file's line end along
				c.Bearer = strings.TrimSpace(password)
			}
		}
		if c.Token = p.Token(c.Bearer); access.Expired(c.Token.Expires) {
			return c.Deny("the token of " + c.Token.Principal + " expired at " + c.Token.Expires.Format(time.RFC3339))
		}
		c.Principal = c.Token.Principal
		c.AuditOldToken()
	case scheme == "" && r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
		c.Certificate = r.TLS.PeerCertificates[0].Subject.CommonName
		c.Principal = p.ByCertificate(c.Certificate)
	}
	for _, name := range [...]string{wire.HeaderForwarded, wire.HeaderRelay, wire.HeaderClaim, wire.HeaderUnclaim, wire.HeaderPrincipal, wire.HeaderClient, wire.HeaderSignatures} {
		delete(r.Header, name)
	}
	if scheme != "" && c.Principal == "" {
		return c.Deny("the token in the Authorization header is not valid")
	}
	return nil
}

// A permission is what a route asks of its caller, for the name in the path or the prefix in the
// query. It is checked before the body is received; package service checks again.
type permission func(c *service.Caller, name string) error

func everybody(*service.Caller, string) error        { return nil }
func known(c *service.Caller, _ string) error        { return c.Known() }
func admin(c *service.Caller, _ string) error        { return c.Admin() }
func backingUp(c *service.Caller, _ string) error    { return c.MayBackUp() }
func nodes(c *service.Caller, _ string) error        { return c.NodeOrAdmin() }
func releasing(c *service.Caller, name string) error { return c.MayRelease(name) }

func lookingBack(c *service.Caller, name string) error { return c.MayLookBack(name) }

// each is for calls with many names, which are in the body.
func each(c *service.Caller, _ string) error { return c.Known() }

func may(a access.Action) permission {
	return func(c *service.Caller, name string) error { return c.May(a, name) }
}

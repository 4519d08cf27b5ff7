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

// This file authenticates requests, and defines the permission checks that the routes in operations.go name.

// authenticator determines who sent a request.
type authenticator struct {
	access  *access.Source // the permissions file; nil if the cluster requires no authentication
	address string         // the host:port at which other nodes reach this node
	tls     *certs.Source  // this node's certificates and trusted CAs; nil for plain HTTP
}

// handshake returns the TLS state of r's connection, together with this node's trusted CAs. With both, the client's
// certificate can be checked again later, when it may have expired. handshake returns the zero value for plain HTTP.
func (a authenticator) handshake(r *http.Request) service.Handshake {
	if a.tls == nil {
		return service.Handshake{}
	}
	return service.Handshake{Trust: a.tls, State: r.TLS}
}

// identify checks the credentials of r, and records in caller who sent it. It accepts another node's signature, an
// auth token, or a client certificate. It returns a refusal if the Authorization header is not valid. A request
// without credentials passes with an empty principal, and is left to the route's permission check.
//
// Unless a node has signed the request, identify deletes the headers that only nodes may set. In a cluster without a
// permissions file, it does nothing.
func (a authenticator) identify(r *http.Request, caller *service.Caller) error {
	if a.access == nil {
		return nil
	}
	policy := a.access.Policy()
	caller.Policy = policy
	scheme, credentials, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch {
	case scheme == forward.SchemeOfNodes: // from another node, for itself or on behalf of a principal
		path, query := forward.RawTarget(r)
		// Basic is the one signature that nodes of every version send. Extended has a signature for each node secret,
		// of which there are several while one is being replaced. It also covers Client, the original client's address.
		proof := access.Proof{Basic: credentials, Extended: r.Header.Get(wire.HeaderSignatures), Client: r.Header.Get(wire.HeaderClient)}
		proven, err := policy.Check(proof, access.Request{
			Method: r.Method, Host: r.Host, Target: path + query, Principal: r.Header.Get(wire.HeaderPrincipal),
		}, cmp.Or[io.ReadCloser](r.Body, http.NoBody))
		if err != nil {
			return caller.Deny(err.Error())
		}
		// A request on behalf of a principal must be addressed to this node, if this node knows its own address. The
		// signature covers the host, so an eavesdropper can't replay such a request at another node.
		if a.address != "" && r.Host != a.address && r.Header.Get(wire.HeaderPrincipal) != "" {
			return caller.Deny("the request was sent to another node")
		}
		if r.ContentLength != 0 {
			r.Body = proven.Body // fails at its end unless it is the body that was signed
		}
		if proven.Client != "" {
			// For the audit log: the request came from the client, via the node that forwarded it.
			caller.From, caller.Via = proven.Client, caller.From
		}
		// The caller is a node. Keep the secret that it signed with, to notice later if that is no longer accepted.
		caller.Node, caller.NodeSecret, caller.Principal = true, proven.Secret, r.Header.Get(wire.HeaderPrincipal)
		return nil
	case strings.EqualFold(scheme, "Bearer"), strings.EqualFold(scheme, "Basic"):
		caller.Bearer = strings.TrimSpace(credentials)
		// Some programs, such as Terraform, can only send basic authentication. The password is then the auth token.
		if _, password, ok := r.BasicAuth(); ok {
			caller.Bearer = password
			// If the password is no known auth token, try it without white space: a password that was read from a
			// file may still have its line ending.
			if policy.Token(password).Principal == "" {
				caller.Bearer = strings.TrimSpace(password)
			}
		}
		// Bearer is the auth token itself. Token is what the policy knows about it, and is zero if it is unknown.
		caller.Token = policy.Token(caller.Bearer)
		if access.Expired(caller.Token.Expires) {
			return caller.Deny("the token of " + caller.Token.Principal + " expired at " + caller.Token.Expires.Format(time.RFC3339))
		}
		caller.Principal = caller.Token.Principal
		caller.AuditOldToken()
	case scheme == "" && r.TLS != nil && len(r.TLS.PeerCertificates) > 0: // a client certificate
		caller.Certificate = r.TLS.PeerCertificates[0].Subject.CommonName
		caller.Principal = policy.ByCertificate(caller.Certificate)
	}
	// No node has signed this request, so delete the headers that only nodes may set.
	for _, name := range [...]string{wire.HeaderForwarded, wire.HeaderRelay, wire.HeaderClaim, wire.HeaderUnclaim, wire.HeaderPrincipal, wire.HeaderClient, wire.HeaderSignatures} {
		delete(r.Header, name)
	}
	if scheme != "" && caller.Principal == "" {
		return caller.Deny("the token in the Authorization header is not valid")
	}
	return nil
}

// A permission checks that a caller may use a route. name is the name in the request's path, or else the prefix in
// its query. The check runs before the body is read; package service checks again.
type permission func(c *service.Caller, name string) error

// The permissions that follow let in these callers:
//
//	everybody  anyone, even without credentials
//	known      any authenticated caller
//	admin      admins
//	backingUp  admins, and principals that may take backups
//	nodes      admins, and other nodes that ask on their own behalf
//	onlyNodes  only such nodes
//	releasing  admins, and principals that may acquire the named lease

func everybody(*service.Caller, string) error        { return nil }
func known(c *service.Caller, _ string) error        { return c.RequireAuthenticated() }
func admin(c *service.Caller, _ string) error        { return c.RequireAdmin() }
func backingUp(c *service.Caller, _ string) error    { return c.MayBackUp() }
func nodes(c *service.Caller, _ string) error        { return c.RequireNodeOrAdmin() }
func onlyNodes(c *service.Caller, _ string) error    { return c.RequireNode() }
func releasing(c *service.Caller, name string) error { return c.MayRelease(name) }

// lookingBack is the permission for reading the history of leases and refused writes. The caller must be allowed to
// read or to watch the name.
func lookingBack(c *service.Caller, name string) error { return c.MayLookBack(name) }

// mirroring is the permission for a mirror, which shows values as a list does, and changes as a watch does.
func mirroring(c *service.Caller, prefix string) error {
	if err := c.May(access.Read, prefix); err != nil {
		return err
	}
	return c.May(access.Watch, prefix)
}

// each is the permission for a route with many names, which come in the body or on a stream. It only requires an
// authenticated caller, because package service checks the permission for each name later.
func each(c *service.Caller, _ string) error { return c.RequireAuthenticated() }

// may returns the permission that requires action a on the name.
func may(a access.Action) permission {
	return func(c *service.Caller, name string) error { return c.May(a, name) }
}

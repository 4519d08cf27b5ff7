package service

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file checks permissions. "The cluster has no permissions" means that none are configured, so that everybody may
// do everything.

// An Authorizer holds the permissions and the audit log, which all Callers share. It is safe for concurrent use.
type Authorizer struct {
	access          *access.Source // the permissions; nil if everybody may do everything
	audit           hclog.Logger   // logs refusals for lack of permission, and what admins do
	refusals        refusalLimit   // limits how many refusals are logged in a second
	oldTokenMinutes sync.Map       // maps a principal to the minute in which it last used its old auth token
}

// NewAuthorizer returns an Authorizer. source is nil if the cluster has no permissions.
func NewAuthorizer(source *access.Source, audit hclog.Logger) *Authorizer {
	return &Authorizer{access: source, audit: audit}
}

// A Caller is the sender of one request. Its permission checks return nil if the caller may go ahead. Otherwise they
// write a refusal to the audit log, and return it.
type Caller struct {
	Authorizer *Authorizer
	Principal  string // "" if no principal has authenticated
	Node       bool   // whether another node sent the request: on behalf of Principal, or for itself if that is ""

	// The credential with which the caller authenticated: an auth token, a client certificate, or the secret that the
	// nodes share. At most one of the three is set.
	Bearer, Certificate, NodeSecret string
	Token                           access.Token   // when the auth token Bearer expires, and whether a rotation has replaced it
	Policy                          *access.Policy // the permissions that were in force when the caller authenticated
	Handshake                       Handshake      // the TLS handshake of the connection; also set if the cluster has no permissions

	From, Method, Path string // the sender's address, and the request's method and path, for the audit log
	Via                string // the node that forwarded the request, if From is the client's address

	audited bool // whether this request is in the audit log already, as an admin or backup call
}

// Client returns the name under which the per-client limits count this caller: its principal, or else its host.
func (c *Caller) Client() string {
	if c.Principal != "" {
		return c.Principal
	}
	return certs.HostOf(c.From)
}

// unrestricted reports whether the caller needs no permission. That is so if the cluster has no permissions, or if the
// caller is a node that sends the request for itself, and not for a client.
func (c *Caller) unrestricted() bool {
	return c.Authorizer.access == nil || c.Node && c.Principal == ""
}

// allowed reports whether the permissions grant the caller action a on a name. It returns false if the cluster has no
// permissions, so most checks also ask unrestricted.
func (c *Caller) allowed(a access.Action, name string) bool {
	return c.Authorizer.access != nil && c.Authorizer.access.Policy().Allows(c.Principal, a, name)
}

// isAdmin reports whether the caller has the admin permission. That applies to no particular name, so the name is "".
func (c *Caller) isAdmin() bool { return c.allowed(access.Admin, "") }

// RequireAuthenticated checks that the caller has authenticated, or does not need to. Its refusal, unauthenticated,
// gives no reason.
func (c *Caller) RequireAuthenticated() error {
	if c.unrestricted() || c.Principal != "" {
		return nil
	}
	return c.Deny("")
}

// May checks that the caller may perform action a on a name. For a list or a watch, name is the prefix.
func (c *Caller) May(a access.Action, name string) error {
	switch {
	case c.unrestricted() || c.allowed(a, name):
		return nil
	case c.Principal == "": // not authenticated, which the refusal's code says without a further reason
		return c.Deny("")
	case a == access.Backup:
		return c.Deny(c.Principal + " is no admin, and may not take backups")
	case a == access.Admin:
		return c.Deny(c.Principal + " is no admin")
	case name == "": // the empty prefix, which matches all names
		return c.Deny(c.Principal + " may not " + string(a) + " everything: give a prefix")
	}
	return c.Deny(c.Principal + " may not " + string(a) + " " + name)
}

// RequireAdmin checks that the caller is an admin, and writes the call to the audit log. Operations that affect the
// whole cluster require it.
func (c *Caller) RequireAdmin() error {
	if err := c.May(access.Admin, ""); err != nil {
		return err
	}
	c.auditCall("admin")
	return nil
}

// MayBackUp checks that the caller may take a backup, and writes the call to the audit log.
// An admin's call is logged as "admin", and that of a principal with only the backup permission as "backup".
func (c *Caller) MayBackUp() error {
	if c.unrestricted() || c.isAdmin() {
		return c.RequireAdmin()
	}
	if err := c.May(access.Backup, ""); err != nil {
		return err
	}
	c.auditCall("backup")
	return nil
}

// RequireNodeOrAdmin checks that the caller is an admin, or a node that asks for itself. The calls by which nodes find
// each other require it.
func (c *Caller) RequireNodeOrAdmin() error {
	if c.Node && c.Principal == "" {
		return nil
	}
	return c.RequireAdmin()
}

// RequireNode checks that the caller is a node that asks for itself, if the cluster has permissions.
func (c *Caller) RequireNode() error {
	if c.unrestricted() {
		return nil
	}
	return c.Deny("only a node of this cluster may do this")
}

// MayRelease checks that the caller may acquire the lease, or is an admin. Admins may release any lease, so that a
// lease is not stuck when its principal is gone.
func (c *Caller) MayRelease(name string) error {
	if c.isAdmin() {
		return c.RequireAdmin()
	}
	return c.May(access.Acquire, name)
}

// mayKnowLease reports whether an answer may mention a lease to the caller. requestedName is the name that the request
// is about, which the caller knows already.
func (c *Caller) mayKnowLease(lease, requestedName string) bool {
	return c.unrestricted() || lease == requestedName || c.allowed(access.Read, lease) || c.allowed(access.Acquire, lease)
}

// Deny writes a refusal to the audit log, and returns it. Its code is unauthenticated if the caller has no principal,
// and forbidden otherwise. why is the reason, and may be "".
func (c *Caller) Deny(why string) error {
	// Shorten a very long reason. On a stream, it may contain a name whose length has not been checked yet.
	why = problem.Excerpt(why, problem.MaxEcho)
	c.auditRefusal(why)
	if c.Principal == "" {
		return problem.New(wire.CodeUnauthenticated, why)
	}
	return problem.New(wire.CodeForbidden, why)
}

// Describe returns the caller's own permissions.
func (c *Caller) Describe() (*wire.Caller, error) {
	if c.unrestricted() {
		all := []string{""} // permissions are lists of prefixes, and "" matches every name
		return &wire.Caller{Read: all, Acquire: all, Write: all, Watch: all, Admin: true}, nil
	}
	p := c.Authorizer.access.Policy().Principals[c.Principal]
	if p == nil {
		return nil, c.Deny(c.Principal + " is no principal any more") // the permissions have just been reloaded
	}
	d := &wire.Caller{Principal: c.Principal, Read: p.Read, Acquire: p.Acquire, Write: p.Write, Watch: p.Watch, Admin: p.Admin, Backup: p.Backup, OldToken: c.Token.Old}
	if !c.Token.Expires.IsZero() {
		d.TokenExpires = c.Token.Expires.Format(time.RFC3339)
	}
	return d, nil
}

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
	access    *access.Source // nil: everybody may do everything
	audit     hclog.Logger   // of refusals for lack of permission, and of what admins do
	refusals  refusalLimit
	oldTokens sync.Map // by principal, the minute in which it last used its old token
}

// NewAuthorizer returns an Authorizer. source is nil if the cluster has no permissions.
func NewAuthorizer(source *access.Source, audit hclog.Logger) *Authorizer {
	return &Authorizer{access: source, audit: audit}
}

// A Caller is who sends one request. Its checks return a refusal, which they have written to the audit log.
type Caller struct {
	Authorizer *Authorizer
	Principal  string // "": nobody has authenticated
	Node       bool   // another node asks, for the principal or for itself

	// What it has proved itself with: one of the three.
	Bearer, Certificate, NodeSecret string
	Token                           access.Token   // what the permissions said of Bearer then
	Policy                          *access.Policy // those permissions
	Handshake                       Handshake      // of its connection, with or without permissions

	From, Method, Path string // for the audit log
	Via                string // the node that has forwarded it, if From is the client

	audited bool // by auditCall
}

// Client is whom limits apply to: the principal, or else the address.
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

func (c *Caller) allowed(a access.Action, name string) bool {
	return c.Authorizer.access != nil && c.Authorizer.access.Policy().Allows(c.Principal, a, name)
}

func (c *Caller) isAdmin() bool { return c.allowed(access.Admin, "") }

// Known is for everybody who has authenticated.
func (c *Caller) Known() error {
	if c.unrestricted() || c.Principal != "" {
		return nil
	}
	return c.Deny("")
}

// May checks that the caller may do something with a name, or with all that begin with it.
func (c *Caller) May(a access.Action, name string) error {
	switch {
	case c.unrestricted() || c.allowed(a, name):
		return nil
	case c.Principal == "":
		return c.Deny("")
	case a == access.Backup:
		return c.Deny(c.Principal + " is no admin, and may not take backups")
	case a == access.Admin:
		return c.Deny(c.Principal + " is no admin")
	case name == "":
		return c.Deny(c.Principal + " may not " + string(a) + " everything: give a prefix")
	}
	return c.Deny(c.Principal + " may not " + string(a) + " " + name)
}

// Admin is for what concerns the whole cluster.
func (c *Caller) Admin() error {
	if err := c.May(access.Admin, ""); err != nil {
		return err
	}
	c.auditCall("admin")
	return nil
}

// MayBackUp is for taking a backup.
func (c *Caller) MayBackUp() error {
	if c.unrestricted() || c.isAdmin() {
		return c.Admin()
	}
	if err := c.May(access.Backup, ""); err != nil {
		return err
	}
	c.auditCall("backup")
	return nil
}

// NodeOrAdmin is for the calls by which nodes find each other.
func (c *Caller) NodeOrAdmin() error {
	if c.Node && c.Principal == "" {
		return nil
	}
	return c.Admin()
}

// MayRelease is for whoever may acquire the lease, and for admins: a lease must not be stuck
// because its principal is gone.
func (c *Caller) MayRelease(name string) error {
	if c.isAdmin() {
		return c.Admin()
	}
	return c.May(access.Acquire, name)
}

// mayKnowLease reports whether an answer may mention a lease to the caller. requestedName is the name that the request
// is about, which the caller knows already.
func (c *Caller) mayKnowLease(lease, requestedName string) bool {
	return c.unrestricted() || lease == requestedName || c.allowed(access.Read, lease) || c.allowed(access.Acquire, lease)
}

// Deny refuses the request, and writes that down.
func (c *Caller) Deny(why string) error {
	// Shorten a very long reason. On a stream, it may contain a name whose length has not been checked yet.
	why = problem.Excerpt(why, problem.MaxEcho)
	c.auditRefusal(why)
	if c.Principal == "" {
		return problem.New(wire.CodeUnauthenticated, why)
	}
	return problem.New(wire.CodeForbidden, why)
}

// Describe tells the caller what it may do.
func (c *Caller) Describe() (*wire.Caller, error) {
	if c.unrestricted() {
		all := []string{""}
		return &wire.Caller{Read: all, Acquire: all, Write: all, Watch: all, Admin: true}, nil
	}
	p := c.Authorizer.access.Policy().Principals[c.Principal]
	if p == nil {
		return nil, c.Deny(c.Principal + " is no principal any more") // since a moment ago
	}
	d := &wire.Caller{Principal: c.Principal, Read: p.Read, Acquire: p.Acquire, Write: p.Write, Watch: p.Watch, Admin: p.Admin, Backup: p.Backup, OldToken: c.Token.Old}
	if !c.Token.Expires.IsZero() {
		d.TokenExpires = c.Token.Expires.Format(time.RFC3339)
	}
	return d, nil
}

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

// A Guard knows who may do what, and keeps the audit log. It is safe for concurrent use.
type Guard struct {
	access    *access.Source // nil: everybody may do everything
	audit     hclog.Logger   // of refusals for lack of permission, and of what admins do
	refusals  refusalLimit
	oldTokens sync.Map // by principal, the minute in which it last used its old token
}

// NewGuard makes a Guard.
func NewGuard(source *access.Source, audit hclog.Logger) *Guard {
	return &Guard{access: source, audit: audit}
}

// A Caller is who sends one request. Its checks return a refusal, which they have written to the audit log.
type Caller struct {
	Guard     *Guard
	Principal string // "": nobody has authenticated
	Node      bool   // another node asks, for the principal or for itself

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

// unrestricted says that no permission is needed: the cluster has none, or a node asks for itself.
func (c *Caller) unrestricted() bool { return c.Guard.access == nil || c.Node && c.Principal == "" }

func (c *Caller) allowed(a access.Action, name string) bool {
	return c.Guard.access != nil && c.Guard.access.Policy().Allows(c.Principal, a, name)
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

// knows says whether the caller may hear of a lease, in the answer to a request about a name.
func (c *Caller) knows(lease, asked string) bool {
	return c.unrestricted() || lease == asked || c.allowed(access.Read, lease) || c.allowed(access.Acquire, lease)
}

// Deny refuses the request, and writes that down.
func (c *Caller) Deny(why string) error {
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
	p := c.Guard.access.Policy().Principals[c.Principal]
	if p == nil {
		return nil, c.Deny(c.Principal + " is no principal any more") // since a moment ago
	}
	d := &wire.Caller{Principal: c.Principal, Read: p.Read, Acquire: p.Acquire, Write: p.Write, Watch: p.Watch, Admin: p.Admin, Backup: p.Backup, OldToken: c.Token.Old}
	if !c.Token.Expires.IsZero() {
		d.TokenExpires = c.Token.Expires.Format(time.RFC3339)
	}
	return d, nil
}

package httpapi

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// A permission is what a route asks of its caller. It answers a request that it refuses.
type permission func(*exchange) bool

// everybody needs no authentication: health, and the API's description.
func everybody(*exchange) bool { return true }

// known is for everybody who has authenticated.
func known(x *exchange) bool { return x.unrestricted() || x.caller != "" || x.denied("") }

// each is for calls with many names: the handler checks each of them with [exchange.may].
func each(x *exchange) bool { return known(x) }

// named is for calls about the name in the path.
func named(a access.Action) permission {
	return func(x *exchange) bool { return x.may(a, x.name) }
}

// prefixed is for calls about all names with a prefix. It has to be within one that is allowed.
func prefixed(a access.Action) permission {
	return func(x *exchange) bool { return x.may(a, x.query.prefix) }
}

// admin is for what concerns the whole cluster.
func admin(x *exchange) bool {
	if !x.may(access.Admin, "") {
		return false
	}
	x.auditAdmin()
	return true
}

// nodes is for the calls by which nodes find each other.
func nodes(x *exchange) bool { return x.node && x.caller == "" || admin(x) }

// schemeOfNodes is how nodes authenticate with each other, in the Authorization header.
const schemeOfNodes = "Fencepost-Node"

// identify finds out who asks. Headers that only nodes may set are ignored from everybody else.
func (x *exchange) identify() bool {
	if x.h.access == nil {
		return true
	}
	p := x.h.access.Policy()
	scheme, secret, _ := strings.Cut(x.r.Header.Get("Authorization"), " ")
	switch {
	case scheme == schemeOfNodes:
		path, query := rawTarget(x.r)
		body, err := p.Verify(secret, access.Request{
			Method: x.r.Method, Host: x.r.Host, Target: path + query, Principal: x.r.Header.Get(wire.HeaderPrincipal),
		}, cmp.Or[io.ReadCloser](x.r.Body, http.NoBody))
		if err != nil {
			return x.denied(err.Error())
		}
		if x.h.address != "" && x.r.Host != x.h.address && x.r.Header.Get(wire.HeaderPrincipal) != "" {
			return x.denied("the request was sent to another node")
		}
		if x.r.ContentLength != 0 {
			x.r.Body = body
		}
		x.node, x.caller = true, x.r.Header.Get(wire.HeaderPrincipal)
		return true
	case strings.EqualFold(scheme, "Bearer"), strings.EqualFold(scheme, "Basic"):
		x.bearer = strings.TrimSpace(secret)
		if _, password, ok := x.r.BasicAuth(); ok { // all that some programs can send, such as Terraform
			x.bearer = password
			if p.ByToken(password) == "" { // base64 carries a file's line end along
				x.bearer = strings.TrimSpace(password)
			}
		}
		x.caller = p.ByToken(x.bearer)
	case scheme == "" && x.r.TLS != nil && len(x.r.TLS.PeerCertificates) > 0:
		x.caller = p.ByCertificate(x.r.TLS.PeerCertificates[0].Subject.CommonName)
	}
	for _, name := range [...]string{wire.HeaderForwarded, wire.HeaderClaim, wire.HeaderUnclaim, wire.HeaderPrincipal} {
		delete(x.r.Header, name)
	}
	return scheme == "" || x.caller != "" || x.denied("the token in the Authorization header is not valid")
}

// unrestricted says that no permission is needed: the cluster has none, or a node asks for itself.
func (x *exchange) unrestricted() bool { return x.h.access == nil || x.node && x.caller == "" }

// may says whether the caller may do something with a name, or with all that begin with it.
func (x *exchange) may(a access.Action, name string) bool {
	switch {
	case x.unrestricted():
		return true
	case x.caller == "":
		return x.denied("")
	case x.h.access.Policy().Allows(x.caller, a, name):
		return true
	case a == access.Admin:
		return x.denied(x.caller + " is no admin")
	case name == "":
		return x.denied(x.caller + " may not " + string(a) + " everything: give a prefix")
	}
	return x.denied(x.caller + " may not " + string(a) + " " + name)
}

// whoami answers GET /v1/whoami.
func (x *exchange) whoami() {
	if x.unrestricted() {
		all := []string{""}
		x.ok(&wire.Caller{Read: all, Acquire: all, Write: all, Watch: all, Admin: true})
		return
	}
	p := x.h.access.Policy().Principals[x.caller]
	if p == nil {
		x.denied(x.caller + " is no principal any more") // since a moment ago
		return
	}
	x.ok(&wire.Caller{Principal: x.caller, Read: p.Read, Acquire: p.Acquire, Write: p.Write, Watch: p.Watch, Admin: p.Admin})
}

// watches says whether the caller of a watch still may, and its token has not been replaced.
func (x *exchange) watches() bool {
	if x.unrestricted() {
		return true
	}
	p := x.h.access.Policy()
	return p.Allows(x.caller, access.Watch, x.query.prefix) && (x.bearer == "" || p.ByToken(x.bearer) == x.caller)
}

// releasing is for whoever may acquire the lease, and for admins: a lease must not be stuck
// because its principal is gone.
func releasing(x *exchange) bool {
	if x.isAdmin() {
		return admin(x)
	}
	return x.may(access.Acquire, x.name)
}

func (x *exchange) isAdmin() bool {
	return x.h.access != nil && x.h.access.Policy().Allows(x.caller, access.Admin, "")
}

// releaseAsAdmin lets an admin release somebody else's lease, in that one's name.
func (x *exchange) releaseAsAdmin(c *fsmpb.Release) {
	if !x.isAdmin() {
		return
	}
	_, _ = x.h.node.Read(x.r.Context(), false, func(s *fsm.State) { // if it fails, so does the release
		if h := s.LastHolder(c.Name); h != nil && h.Token == c.Token {
			c.Principal = h.Principal // also if its time is over, since it can still write
		}
		if l, ok := s.Lease(c.Name); ok {
			for _, h := range l.Holders {
				if h.Token == c.Token {
					c.Principal = h.Principal
				}
			}
		}
	})
}

// stillMayHave looks at the permissions again when a lease was waited for. If they were taken
// away, the lease is given back.
func (x *exchange) stillMayHave(c *fsmpb.Acquire) bool {
	if x.may(access.Acquire, x.name) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(x.r.Context()), claimBound)
	defer cancel()
	_, _ = x.h.node.Cancel(ctx, time.Now(), &fsmpb.Cancel{Name: c.Name, Principal: c.Principal, Request: c.Request}) // or it expires
	return false
}

// knows says whether the caller may hear of a lease that it has not asked about.
func (x *exchange) knows(lease string) bool {
	if x.unrestricted() || lease == x.name {
		return true
	}
	p := x.h.access.Policy()
	return p.Allows(x.caller, access.Read, lease) || p.Allows(x.caller, access.Acquire, lease)
}

// mayName refuses a write that names a lease which the caller may not know of: the reason of a
// refusal by the cluster would tell of it.
func (x *exchange) mayName(lease string) bool {
	return lease == "" || x.knows(lease) || x.denied(x.caller+" may not use this lease")
}

// denied refuses the request, and writes that down.
func (x *exchange) denied(why string) bool {
	code := wire.CodeForbidden
	if x.caller == "" {
		code = wire.CodeUnauthenticated
		x.w.Header()["Www-Authenticate"] = []string{"Bearer"}
	}
	x.auditRefusal(why)
	return x.refuse(code, why)
}

// onBehalf lets another node know who asks, and proves that a node says so.
func (x *exchange) onBehalf(out *http.Request, target string) {
	if x.h.access != nil {
		out.Header[wire.HeaderPrincipal] = []string{x.caller}
		out.Header["Authorization"] = []string{schemeOfNodes + " " + x.h.access.Policy().Sign(access.Request{
			Method: out.Method, Host: out.Host, Target: target, Principal: x.caller,
		}, x.body)}
	}
}

// SignNode proves to another node that one of its cluster sends this request, for itself.
func SignNode(s *access.Source, r *http.Request) {
	var body []byte
	if r.GetBody != nil {
		if b, err := r.GetBody(); err == nil {
			body, _ = io.ReadAll(b) // of memory
		}
	}
	r.Header.Set("Authorization", schemeOfNodes+" "+s.Policy().Sign(access.Request{Method: r.Method, Host: r.URL.Host, Target: r.URL.RequestURI()}, body))
}

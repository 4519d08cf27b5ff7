package httpapi

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"fencepost/cluster/certs"
	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// origins protects the API against cross-site requests, which a browser sends on behalf of another site's web page.
// Each member of the cluster serves fencepost's built-in web page. Those pages may read from all members, so origins
// sets the CORS headers for them.
type origins struct {
	node           Node
	browser        *http.CrossOriginProtection
	hasPermissions bool   // whether the cluster requires authentication
	address        string // the host:port at which others reach this node
}

// check refuses cross-site requests, with two exceptions. A person may follow a link to the built-in web page. And
// another member's built-in page may read, but not change anything: it turns to the other members when its own node
// fails.
//
// check also prevents DNS rebinding, in which an attacker points a domain of their own at this node, so that their
// page's requests don't look cross-site. Permissions or TLS defeat that. Without either, the request's Host must be
// one that no attacker can own: this node's own host, an IP address, or a name without a dot. A node that doesn't
// know its own address skips this test.
func (o *origins) check(x *exchange) error {
	// browser.Check finds cross-site mutations, but lets all reads pass. So a request also counts as cross-site if the
	// browser labels it so, unless it only follows a link to the web page.
	crossSite := o.browser.Check(x.r) != nil || x.r.Header.Get("Sec-Fetch-Site") == "cross-site" && !followsLink(x)
	memberRead := false
	if x.isRead() {
		memberRead = o.allowMember(x)
	}
	if crossSite && !memberRead {
		return problem.New(wire.CodeForbidden, "a web page of another site can't do this")
	}
	if o.hasPermissions || x.r.TLS != nil || o.address == "" {
		return nil
	}
	host := certs.HostOf(x.r.Host) // without the port
	ownHost, _, _ := net.SplitHostPort(o.address)
	if host == ownHost || !strings.Contains(host, ".") || net.ParseIP(host) != nil {
		return nil
	}
	return problem.New(wire.CodeForbidden, "use this node's address, and not "+problem.Excerpt(host, problem.MaxEcho)+", or set up permissions")
}

// followsLink reports whether a browser is navigating to the web page, as when a person clicks a link. That is
// harmless, because the page's files are the same for everybody.
func followsLink(x *exchange) bool {
	return (x.route.path == "/" || strings.HasPrefix(x.route.path, "/ui")) && x.r.Header.Get("Sec-Fetch-Mode") == "navigate" && x.r.Header.Get("Sec-Fetch-Dest") == "document"
}

// allowMember reports whether the request comes from a member's web page. If so, it also sets the CORS headers that
// let that page read the answer.
func (o *origins) allowMember(x *exchange) bool {
	origin := x.r.Header.Get("Origin")
	if origin == "" || !slices.Contains(o.ofMembers(x.r), strings.ToLower(origin)) {
		return false
	}
	h := x.w.Header()
	h["Access-Control-Allow-Origin"] = []string{origin}
	h["Access-Control-Allow-Credentials"] = []string{"true"} // needed for client certificates
	h["Access-Control-Expose-Headers"] = []string{wire.HeaderIndex + ", " + wire.HeaderNode}
	return true
}

// preflight answers a CORS preflight request for a GET by a member's web page, and allows the page to send its auth
// token. It reports whether it has answered the request.
func (o *origins) preflight(x *exchange) bool {
	if x.r.Method != http.MethodOptions || x.r.Header.Get("Access-Control-Request-Method") != http.MethodGet || !o.allowMember(x) {
		return false
	}
	x.w.Header()["Access-Control-Allow-Headers"] = []string{"Authorization"}
	x.w.WriteHeader(http.StatusNoContent)
	return true
}

// ofMembers returns the origins of all members' web pages as browsers write them: in lower case, and without the
// default port.
func (o *origins) ofMembers(r *http.Request) (origins []string) {
	scheme, defaultPort := "http://", ":80"
	if r.TLS != nil { // if this node uses TLS, all nodes do
		scheme, defaultPort = "https://", ":443"
	}
	// The read fails if this node was removed from the cluster, and then the result is empty.
	_, _ = o.node.Read(r.Context(), service.StaleRead, func(s *fsm.State) {
		origins = nil // Read may run this function more than once
		for _, n := range s.Nodes() {
			address := strings.ToLower(n.HttpAddr)
			origins = append(origins, scheme+strings.TrimSuffix(address, defaultPort))
			// People usually open a loopback address as localhost.
			if host, port, _ := net.SplitHostPort(address); net.ParseIP(host).IsLoopback() {
				origins = append(origins, scheme+"localhost:"+port)
			}
		}
	})
	return origins
}

package httpapi

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"fencepost/cluster/certs"
	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// origins decides which web pages may ask.
type origins struct {
	node           Node
	browser        *http.CrossOriginProtection
	hasPermissions bool   // whether the cluster requires authentication
	address        string // of this node
}

// check refuses what a web page of another site has a browser send. A page can also come
// from a name that its owner has pointed at this node. That looks like any other client, so
// where neither permissions nor TLS prevent it, requests must name this node's own address, an IP
// address, or a name without a dot, which nobody else can own.
//
// Our own page reads at the other members, too, when its node fails. It can't change anything there.
func (o *origins) check(x *exchange) error {
	// browser.Check finds cross-site mutations, but lets all reads pass. So a request also counts as cross-site if the
	// browser labels it so, unless it only follows a link to the web page.
	crossSite := o.browser.Check(x.r) != nil || x.r.Header.Get("Sec-Fetch-Site") == "cross-site" && !followsLink(x)
	if memberRead := x.isRead() && o.allowMember(x); crossSite && !memberRead {
		return problem.New(wire.CodeForbidden, "a web page of another site can't do this")
	}
	if o.hasPermissions || x.r.TLS != nil || o.address == "" {
		return nil
	}
	host := certs.HostOf(x.r.Host)
	ownHost, _, _ := net.SplitHostPort(o.address)
	if host == ownHost || !strings.Contains(host, ".") || net.ParseIP(host) != nil {
		return nil
	}
	// Excerpt shortens an overlong host name for the message.
	return problem.New(wire.CodeForbidden, "use this node's address, and not "+problem.Excerpt(host, problem.MaxEcho)+", or set up permissions")
}

// followsLink says that a person follows a link to the web page, which is the same for everybody.
func followsLink(x *exchange) bool {
	return (x.route.path == "/" || strings.HasPrefix(x.route.path, "/ui")) && x.r.Header.Get("Sec-Fetch-Mode") == "navigate" && x.r.Header.Get("Sec-Fetch-Dest") == "document"
}

// allowMember has the browser give the answer to the web page that asks, if it is another member's.
func (o *origins) allowMember(x *exchange) bool {
	origin := x.r.Header.Get("Origin")
	if origin == "" || !slices.Contains(o.ofMembers(x.r), strings.ToLower(origin)) {
		return false
	}
	h := x.w.Header()
	h["Access-Control-Allow-Origin"] = []string{origin}
	h["Access-Control-Allow-Credentials"] = []string{"true"} // client certificates
	h["Access-Control-Expose-Headers"] = []string{wire.HeaderIndex + ", " + wire.HeaderNode}
	return true
}

// preflight answers a browser that asks whether the web page of another member may send its token.
func (o *origins) preflight(x *exchange) bool {
	if x.r.Method != http.MethodOptions || x.r.Header.Get("Access-Control-Request-Method") != http.MethodGet || !o.allowMember(x) {
		return false
	}
	x.w.Header()["Access-Control-Allow-Headers"] = []string{"Authorization"}
	x.w.WriteHeader(http.StatusNoContent)
	return true
}

// ofMembers are where the web pages of all members come from, as browsers write it.
func (o *origins) ofMembers(r *http.Request) (origins []string) {
	scheme, defaultPort := "http://", ":80"
	if r.TLS != nil { // then all nodes use it
		scheme, defaultPort = "https://", ":443"
	}
	_, _ = o.node.Read(r.Context(), true, func(s *fsm.State) { // fails if this node was removed: then nobody is a member
		origins = nil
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

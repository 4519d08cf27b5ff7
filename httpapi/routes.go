package httpapi

import (
	"net/http"
	"strings"

	"github.com/gorilla/mux"

	"fencepost/httpapi/wire"
)

// place is a path, or all paths that begin with a prefix, with its calls.
type place struct {
	prefix string
	field  string            // what the name behind the prefix is called in problems
	routes map[string]*route // by method, and "POST/acquire" for a verb behind the name
}

// ServeHTTP makes a place something that the router can find; it is not called.
func (p *place) ServeHTTP(http.ResponseWriter, *http.Request) {}

// newRouter registers every path. Only call Match on the router: its ServeHTTP would clean paths
// and redirect, and names must stay as they came.
func newRouter(m *metrics) *mux.Router {
	r, places := mux.NewRouter(), map[string]*place{}
	for _, o := range operations() {
		path, rest, named := strings.Cut(o.path, "{")
		field, verb, _ := strings.Cut(rest, "}")
		if places[path] == nil {
			places[path] = &place{prefix: path, field: field, routes: map[string]*route{}}
			r.MatcherFunc(func(r *http.Request, _ *mux.RouteMatch) bool { // Path and PathPrefix would run a regular expression
				asked, _ := rawTarget(r)
				return asked == path || named && strings.HasPrefix(asked, path)
			}).Handler(places[path])
		}
		places[path].routes[o.method+verb] = m.route(o.path, o.query, o.need, o.run)
	}
	return r
}

// allowed is the Allow header of a place.
func (p *place) allowed() string {
	var all []string
	for _, method := range [...]string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, methodLock, methodUnlock} {
		for route := range p.routes {
			if !strings.HasPrefix(route, method) {
				continue
			}
			if all = append(all, method); method == http.MethodGet {
				all = append(all, http.MethodHead)
			}
			break
		}
	}
	return strings.Join(all, ", ")
}

// find sets the route and name of the request, or answers 404, 405 or 400.
func (h *Handler) find(x *exchange) bool {
	var match mux.RouteMatch
	if !h.router.Match(x.r, &match) {
		return x.refuse(wire.CodeNotFound, "no such path")
	}
	p := match.Handler.(*place)
	name := x.path[len(p.prefix):]
	if p.prefix == terraformPath {
		name = x.path[1:]
	}
	call := x.r.Method
	switch {
	case call == http.MethodHead:
		call = http.MethodGet
	case call == http.MethodPost && p.field != "" && p.routes[call] == nil:
		var verb string
		name, verb = splitVerb(name)
		call += "/" + verb
	}
	route, ok := p.routes[call]
	switch {
	case !ok && call != x.r.Method && x.r.Method == http.MethodPost:
		return x.refuse(wire.CodeNotFound, "no such call: the last segment of a POST is the verb")
	case !ok:
		allow := p.allowed()
		x.w.Header()["Allow"] = []string{allow}
		return x.refuse(wire.CodeMethod, "allowed here: "+allow)
	}
	x.route = route
	if p.field != "" && !x.readName(p.field, name) {
		return false
	}
	if p.prefix == terraformPath && len(x.name) > h.limits.NameBytes-len("/10.8") { // its keys are longer
		return x.invalid(p.field, "is too long")
	}
	return true
}

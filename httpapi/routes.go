package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// noSuchPath must keep its first three words: by them, Python clients tell a wrong path from a missing key.
const noSuchPath = "no such path; the calls, such as POST /v1/leases/{name}/acquire, are described at /v1/openapi.json"

// route is an operation, with its metrics.
type route struct {
	operation
	place     *place // nil if it is unrouted
	seconds   *prometheus.HistogramVec
	observers sync.Map // of prometheus.Observer, by method and status
}

// router finds the route of a request. It only calls Match of mux, whose ServeHTTP would clean paths
// and redirect: names must stay as they came.
type router struct {
	mux      *mux.Router
	streamed map[string]*route // by the name on a stream
	unrouted *route
}

// place is a path, or all paths that begin with a prefix, with its calls.
type place struct {
	prefix string
	field  string            // what the name behind the prefix is called in problems
	routes map[string]*route // by method, and "POST/acquire" for a verb behind the name
}

// ServeHTTP makes a place something that the router can find; it is not called.
func (p *place) ServeHTTP(http.ResponseWriter, *http.Request) {}

// newRouter registers every path. It panics if an operation lacks a part, so that no node starts with it.
func newRouter(m *metrics, all []operation) *router {
	r, places, streamed := mux.NewRouter(), map[string]*place{}, map[string]*route{}
	for _, o := range all {
		if o.need == nil || o.class == 0 || o.run == nil || o.body == nil && o.method != http.MethodGet {
			panic(o.method + " " + o.path + " needs a permission, an admission class, a handler and, unless it is a GET, a kind of body")
		}
		path, rest, named := strings.Cut(o.path, "{")
		field, verb, _ := strings.Cut(rest, "}")
		if places[path] == nil {
			places[path] = &place{prefix: path, field: field, routes: map[string]*route{}}
			r.MatcherFunc(func(r *http.Request, _ *mux.RouteMatch) bool { // Path and PathPrefix would run a regular expression
				asked, _ := forward.RawTarget(r)
				return asked == path || named && strings.HasPrefix(asked, path)
			}).Handler(places[path])
		}
		places[path].routes[o.method+verb] = &route{operation: o, place: places[path], seconds: m.seconds}
		if o.stream != "" {
			streamed[o.stream] = places[path].routes[o.method+verb]
		}
	}
	return &router{r, streamed, &route{operation: operation{path: "none"}, seconds: m.seconds}}
}

// allowed is the Allow header of a place.
func (p *place) allowed() string {
	var all []string
	for _, method := range [...]string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, methodLock, methodUnlock} {
		for route := range p.routes {
			if !strings.HasPrefix(route, method) {
				continue
			}
			all = append(all, method)
			if method == http.MethodGet {
				all = append(all, http.MethodHead)
			}
			break
		}
	}
	return strings.Join(all, ", ")
}

// calls lists the methods and paths of a place, with their verbs, for an error.
func (p *place) calls() string {
	var all []string
	for _, route := range p.routes {
		all = append(all, route.method+" "+route.path)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// verbHint is for a refused read of a name that ends in a verb, such as h/acquire: a POST may have been meant.
// It is empty for other names.
func (r *route) verbHint(name string) string {
	i := strings.LastIndexByte(name, '/')
	if r.place == nil || i < 0 {
		return ""
	}
	verb := name[i+1:]
	meant := r.place.routes[http.MethodPost+"/"+verb]
	if meant == nil {
		return ""
	}
	return "; to " + verb + ", send a POST, not a GET: POST " + meant.path
}

// find returns the route of a request and the name in its path. With an error, the route may be unrouted.
func (rt *router) find(r *http.Request, answer http.Header, l *service.Limits) (_ *route, name string, _ error) {
	var match mux.RouteMatch
	if !rt.mux.Match(r, &match) {
		return rt.unrouted, "", problem.New(wire.CodeNotFound, noSuchPath)
	}
	p := match.Handler.(*place)
	path, _ := forward.RawTarget(r)
	name = path[len(p.prefix):]
	if p.prefix == terraformPath {
		name = path[1:]
		if err := checkTerraformMethod(r); err != nil {
			answer["Allow"] = []string{p.allowed()}
			return rt.unrouted, "", err
		}
	}
	call := r.Method
	switch {
	case call == http.MethodHead:
		call = http.MethodGet
	case call == http.MethodPost && p.field != "" && p.routes[call] == nil:
		// The last segment is the verb. So a lease may have any name, also that of a verb.
		i := strings.LastIndexByte(name, '/')
		name, call = name[:max(i, 0)], call+"/"+name[i+1:]
	}
	route, ok := p.routes[call]
	switch {
	case !ok && call != r.Method && r.Method == http.MethodPost:
		return rt.unrouted, "", problem.New(wire.CodeNotFound, "no such call; the calls here are: "+p.calls())
	case !ok:
		answer["Allow"] = []string{p.allowed()}
		return rt.unrouted, "", problem.New(wire.CodeMethod, "allowed here: "+p.calls())
	case p.field == "":
		return route, "", nil
	}
	name, err := url.PathUnescape(name) // "/" and "%2F" mean the same; a plus sign is a plus sign
	if err != nil {
		return route, "", problem.Invalid(p.field, "must be percent-encoded UTF-8")
	}
	if limit := l.NameBytes - len("/10.8"); p.prefix == terraformPath && len(name) > limit { // its keys are longer
		return route, name, problem.TooLong(p.field, len(name), limit)
	}
	return route, name, l.CheckName(p.field, name)
}

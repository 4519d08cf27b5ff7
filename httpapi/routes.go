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

// This file finds the route for a request, among the operations of operations.go. A path consists of a fixed prefix,
// often a name, and in a POST a verb after the name: /v1/leases/ + jobs/nightly + /acquire. Names may contain
// slashes.

// noSuchPath is the error text for an unknown path. It must keep its first three words: the Python client uses them to
// tell a wrong path from a missing key.
const noSuchPath = "no such path; the calls, such as POST /v1/leases/{name}/acquire, are described at /v1/openapi.json"

// A route is an operation that has been registered with the router, and its metrics.
type route struct {
	operation                          // a method and a path, with its handler and what admits its requests
	group     *pathGroup               // the routes with the same path prefix; nil in router.unrouted
	seconds   *prometheus.HistogramVec // the durations of requests, shared by all routes
	observers sync.Map                 // caches this route's part of that histogram, for each method and status
}

// router finds the route of a request. It uses only Match of mux.Router, because mux's ServeHTTP would clean the path
// and redirect, and names must stay as the client sent them.
type router struct {
	mux      *mux.Router
	streamed map[string]*route // the routes that streams offer, by their operation's name on a stream
	unrouted *route            // the placeholder for requests that match no route
}

// A pathGroup holds the routes that share a path, or the prefix of a path up to its name.
type pathGroup struct {
	prefix string            // such as "/v1/leases/"; the whole path if it contains no name
	field  string            // what error messages call the name, such as "key"; empty if the path has none
	routes map[string]*route // by method, or by method and verb, such as "POST/acquire"
}

// ServeHTTP is never called. It exists because mux can only return an http.Handler as a match.
func (g *pathGroup) ServeHTTP(http.ResponseWriter, *http.Request) {}

// newRouter registers all operations. It panics if one is incomplete, so that no node starts with such a mistake.
func newRouter(m *metrics, all []operation) *router {
	r, groups, streamed := mux.NewRouter(), map[string]*pathGroup{}, map[string]*route{}
	for _, o := range all {
		if o.need == nil || o.class == 0 || o.run == nil || o.body == nil && o.method != http.MethodGet {
			panic(o.method + " " + o.path + " needs a permission, an admission class, a handler and, unless it is a GET, a kind of body")
		}
		// Split "/v1/leases/{name}/acquire" into "/v1/leases/", "name" and "/acquire".
		path, rest, hasName := strings.Cut(o.path, "{")
		field, verb, _ := strings.Cut(rest, "}")
		if groups[path] == nil {
			groups[path] = &pathGroup{prefix: path, field: field, routes: map[string]*route{}}
			// Match by hand, because mux's Path and PathPrefix would run a regular expression.
			r.MatcherFunc(func(r *http.Request, _ *mux.RouteMatch) bool {
				requested, _ := forward.RawTarget(r) // the path exactly as the client sent it
				return requested == path || hasName && strings.HasPrefix(requested, path)
			}).Handler(groups[path])
		}
		groups[path].routes[o.method+verb] = &route{operation: o, group: groups[path], seconds: m.seconds}
		if o.stream != "" { // streams offer the operation, under this name
			streamed[o.stream] = groups[path].routes[o.method+verb]
		}
	}
	// The path "none" labels unrouted requests in the metrics.
	return &router{mux: r, streamed: streamed, unrouted: &route{operation: operation{path: "none"}, seconds: m.seconds}}
}

// allowed returns the value of the Allow header for the group.
func (g *pathGroup) allowed() string {
	var all []string
	// List each method that any route of the group has. LOCK and UNLOCK are methods of Terraform's protocol.
	for _, method := range [...]string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, methodLock, methodUnlock} {
		for route := range g.routes {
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

// calls lists the methods and paths of the group's routes, for an error message.
func (g *pathGroup) calls() string {
	var all []string
	for _, route := range g.routes {
		all = append(all, route.method+" "+route.path)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// verbHint returns a hint to append to the refusal of a GET whose name ends in a verb, such as "job/acquire": the
// client probably meant to send a POST. For other names it returns "".
func (r *route) verbHint(name string) string {
	i := strings.LastIndexByte(name, '/')
	if r.group == nil || i < 0 {
		return ""
	}
	verb := name[i+1:]
	meant := r.group.routes[http.MethodPost+"/"+verb]
	if meant == nil {
		return ""
	}
	return "; to " + verb + ", send a POST, not a GET: POST " + meant.path
}

// find returns the route of a request, and the decoded name in its path. If no route matches, it returns rt.unrouted
// and an error. If the method is wrong, it also sets Allow in answerHeader.
func (rt *router) find(r *http.Request, answerHeader http.Header, limits *service.Limits) (_ *route, name string, _ error) {
	var match mux.RouteMatch
	if !rt.mux.Match(r, &match) {
		return rt.unrouted, "", problem.New(wire.CodeNotFound, noSuchPath)
	}
	group := match.Handler.(*pathGroup)
	path, _ := forward.RawTarget(r)
	name = path[len(group.prefix):]
	if group.prefix == terraformPath { // "/tf/", the backend in which Terraform stores its state files
		name = path[1:] // the name of a Terraform state includes the "tf/"
		// Refuse a method that a misconfigured Terraform sends, such as a DELETE that is meant to unlock.
		if err := checkTerraformMethod(r); err != nil {
			answerHeader["Allow"] = []string{group.allowed()}
			return rt.unrouted, "", err
		}
	}
	routeKey := r.Method
	switch {
	case routeKey == http.MethodHead:
		routeKey = http.MethodGet
	case routeKey == http.MethodPost && group.field != "" && group.routes[routeKey] == nil:
		// The path has a name, and the group has no POST without a verb, so the path must end in a verb. Only the last
		// segment is the verb. So a lease may have any name, even that of a verb.
		i := strings.LastIndexByte(name, '/')
		name, routeKey = name[:max(i, 0)], routeKey+"/"+name[i+1:]
	}
	route, ok := group.routes[routeKey]
	switch {
	case !ok && routeKey != r.Method && r.Method == http.MethodPost: // a verb was split off above, but is unknown
		return rt.unrouted, "", problem.New(wire.CodeNotFound, "no such call; the calls here are: "+group.calls())
	case !ok:
		answerHeader["Allow"] = []string{group.allowed()}
		return rt.unrouted, "", problem.New(wire.CodeMethod, "allowed here: "+group.calls())
	case group.field == "": // the path has no name
		return route, "", nil
	}
	name, err := url.PathUnescape(name) // "/" and "%2F" mean the same; a plus sign is a plus sign
	if err != nil {
		return route, "", problem.Invalid(group.field, "must be percent-encoded UTF-8")
	}
	// A Terraform state is stored under keys that add a suffix to its name, so that name has a lower limit.
	if limit := limits.StateNameBytes(); group.prefix == terraformPath && len(name) > limit {
		return route, name, problem.TooLong(group.field, len(name), limit)
	}
	return route, name, limits.CheckName(group.field, name)
}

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
	group     *pathGroup // the routes with the same path prefix; nil in router.unrouted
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

// A pathGroup holds the routes that share a path, or the prefix of a path up to its name.
type pathGroup struct {
	prefix string
	field  string            // what the name behind the prefix is called in problems
	routes map[string]*route // by method, and "POST/acquire" for a verb behind the name
}

// ServeHTTP is never called. It exists because mux can only return an http.Handler as a match.
func (g *pathGroup) ServeHTTP(http.ResponseWriter, *http.Request) {}

// newRouter registers every path. It panics if an operation lacks a part, so that no node starts with it.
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
			r.MatcherFunc(func(r *http.Request, _ *mux.RouteMatch) bool { // Path and PathPrefix would run a regular expression
				requested, _ := forward.RawTarget(r) // the path exactly as the client sent it
				return requested == path || hasName && strings.HasPrefix(requested, path)
			}).Handler(groups[path])
		}
		groups[path].routes[o.method+verb] = &route{operation: o, group: groups[path], seconds: m.seconds}
		if o.stream != "" {
			streamed[o.stream] = groups[path].routes[o.method+verb]
		}
	}
	return &router{r, streamed, &route{operation: operation{path: "none"}, seconds: m.seconds}}
}

// allowed returns the value of the Allow header for the group.
func (g *pathGroup) allowed() string {
	var all []string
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

// verbHint is for a refused read of a name that ends in a verb, such as h/acquire: a POST may have been meant.
// It is empty for other names.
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
		name = path[1:]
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
		// The last segment is the verb. So a lease may have any name, also that of a verb.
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
	// A Terraform state is stored in parts, under keys that add a suffix to its name, such as "/10.8" for part 8 in
	// storage slot 10. The name must leave room for that suffix.
	if limit := limits.NameBytes - len("/10.8"); group.prefix == terraformPath && len(name) > limit {
		return route, name, problem.TooLong(group.field, len(name), limit)
	}
	return route, name, limits.CheckName(group.field, name)
}

package httpapi

import (
	"net/http"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/ui"
	"fencepost/httpapi/wire"
)

// pages has the handlers of the built-in web page, whose files are in package ui. Its field origins lists the URLs of
// the cluster's members.
type pages struct{ origins *origins }

// home redirects from the node's bare address to the web page. The redirect is relative, like all of the page's URLs,
// because a proxy may serve the page under a sub-path.
func (pages) home(x *exchange) error {
	x.w.Header()["Location"] = []string{"ui/"}
	x.w.WriteHeader(http.StatusTemporaryRedirect)
	return nil
}

// index serves the page's HTML. Its security policy lets the page connect to all members of the cluster.
func (p pages) index(x *exchange) error {
	h := x.w.Header()
	h["Content-Security-Policy"] = []string{ui.Policy(p.origins.ofMembers(x.r))}
	h["Referrer-Policy"] = []string{"no-referrer"}
	h["Cross-Origin-Opener-Policy"] = []string{"same-origin"}
	return webFile(x, ui.Index)
}

// staticFile answers /ui/static/{file}. x.name is the {file} of the path.
func (pages) staticFile(x *exchange) error { return webFile(x, "static/"+x.name) }

// webFile answers with the named file of package ui, or with 404 if there is none.
func webFile(x *exchange, name string) error {
	content, mediaType := ui.File(name)
	if mediaType == "" {
		return problem.New(wire.CodeNotFound, "the web page has no such file")
	}
	return x.send(http.StatusOK, mediaType, content)
}

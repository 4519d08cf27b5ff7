package httpapi

import (
	"net/http"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/ui"
	"fencepost/httpapi/wire"
)

// pages has the handlers of the web page.
type pages struct{ origins *origins }

// home sends people who type the node's address to the web page. All of the page's URLs are
// relative, since a proxy may serve it under a sub-path.
func (pages) home(x *exchange) error {
	x.w.Header()["Location"] = []string{"ui/"}
	x.w.WriteHeader(http.StatusTemporaryRedirect)
	return nil
}

func (p pages) index(x *exchange) error {
	h := x.w.Header()
	h["Content-Security-Policy"] = []string{ui.Policy(p.origins.ofMembers(x.r))}
	h["Referrer-Policy"] = []string{"no-referrer"}
	h["Cross-Origin-Opener-Policy"] = []string{"same-origin"}
	return webFile(x, ui.Index)
}

// staticFile answers /ui/static/{file}. x.name is the {file} of the path.
func (pages) staticFile(x *exchange) error { return webFile(x, "static/"+x.name) }

func webFile(x *exchange, name string) error {
	content, mediaType := ui.File(name)
	if mediaType == "" {
		return problem.New(wire.CodeNotFound, "the web page has no such file")
	}
	return x.send(http.StatusOK, mediaType, content)
}

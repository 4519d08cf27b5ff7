package httpapi

import (
	"net/http"

	"fencepost/httpapi/ui"
	"fencepost/httpapi/wire"
)

// home sends people who type the node's address to the web page. All of the page's URLs are
// relative, since a proxy may serve it under a sub-path.
func (x *exchange) home() {
	x.w.Header()["Location"] = []string{"ui/"}
	x.w.WriteHeader(http.StatusTemporaryRedirect)
}

// webPage answers GET /ui/.
func (x *exchange) webPage() {
	h := x.w.Header()
	h["Content-Security-Policy"] = []string{ui.Policy(x.memberOrigins())}
	h["Referrer-Policy"] = []string{"no-referrer"}
	h["Cross-Origin-Opener-Policy"] = []string{"same-origin"}
	x.webFile(ui.Index)
}

// webPagePart answers GET /ui/static/{file}.
func (x *exchange) webPagePart() { x.webFile("static/" + x.name) }

func (x *exchange) webFile(name string) {
	content, mediaType := ui.File(name)
	if mediaType == "" {
		x.refuse(wire.CodeNotFound, "the web page has no such file")
		return
	}
	x.answer(http.StatusOK, mediaType, content)
}

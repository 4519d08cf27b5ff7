package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// fileCalls describes the calls that serve the files built into the program: the web page and the OpenAPI document.
// The calls without an Answer redirect to /ui/.
func fileCalls() []Call {
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/",
			ID:      "home",
			Tag:     "Web page",
			Summary: "Go to the web page",
		},
		{
			Method:  http.MethodGet,
			Path:    "/ui",
			ID:      "homeWithoutSlash",
			Tag:     "Web page",
			Summary: "Go to the web page",
		},
		{
			Method:      http.MethodGet,
			Path:        "/ui/",
			ID:          "webPage",
			Tag:         "Web page",
			Summary:     "The web page",
			Description: "Its files are the same for everybody, and tell nothing of the cluster but its addresses. The page gets its data from the API, with the viewer's auth token.",
			Answer:      "text/html",
		},
		{
			Method:   http.MethodGet,
			Path:     "/ui/static/{file}",
			ID:       "webPagePart",
			Tag:      "Web page",
			Summary:  "A part of the web page",
			Answer:   "*/*",
			Problems: []wire.Code{wire.CodeNotFound},
		},
		{
			Method:  http.MethodGet,
			Path:    "/v1/openapi.json",
			ID:      "openAPI",
			Tag:     "Operations",
			Summary: "This document",
			Answer:  ContentTypeJSON,
		},
	}
}

package httpapi

import (
	"bytes"
	_ "embed"
	"errors"
	"net/http"

	"fencepost/cluster"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// openAPIDocument describes the API; 'make docs' makes it, and the tests hold
// every answer against it. (Embedding needs a variable; nothing writes to it.)
//
//go:embed openapi.json
var openAPIDocument []byte

func openAPI(x *exchange) error { return x.send(http.StatusOK, contentTypeJSON, openAPIDocument) }

// health has the handlers for probes and monitoring.
type health struct {
	node    Node
	metrics http.Handler
}

// live says whether this process should be left running.
func (h health) live(x *exchange) error {
	if err := h.node.Live(); err != nil {
		return problem.New(wire.CodeNotLive, err.Error())
	}
	return x.send(http.StatusOK, contentTypeText, []byte("ok\n"))
}

// ready says whether requests may be sent here. A follower that forwards is ready.
func (h health) ready(x *exchange) error {
	switch err := h.node.Ready(); {
	case errors.Is(err, cluster.ErrShuttingDown):
		return problem.New(wire.CodeShuttingDown, err.Error())
	case err != nil:
		return problem.New(wire.CodeNotReady, err.Error())
	}
	return x.send(http.StatusOK, contentTypeText, []byte("ok\n"))
}

// scrape answers with the metrics, once all are there.
func (h health) scrape(x *exchange) error {
	response := &bufferedResponse{header: x.w.Header(), status: http.StatusOK}
	h.metrics.ServeHTTP(response, x.r)
	return x.send(response.status, response.header.Get("Content-Type"), response.Bytes())
}

// bufferedResponse is an http.ResponseWriter that keeps the status and the body in memory.
type bufferedResponse struct {
	bytes.Buffer
	header http.Header
	status int
}

func (b *bufferedResponse) Header() http.Header    { return b.header }
func (b *bufferedResponse) WriteHeader(status int) { b.status = status }

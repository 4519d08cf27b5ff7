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

// This file has the routes for operators and tools: the OpenAPI document, health checks and metrics.

// openAPIDocument describes the API. 'make docs' generates it, and the tests validate every answer against it.
// It is never modified, and is a variable only because embedding needs one.
//
//go:embed openapi.json
var openAPIDocument []byte

func openAPI(x *exchange) error { return x.send(http.StatusOK, contentTypeJSON, openAPIDocument) }

// health has the handlers for probes and monitoring.
type health struct {
	node    Node
	metrics http.Handler
}

// live answers /livez. It fails if this process should be restarted.
func (h health) live(x *exchange) error {
	if err := h.node.Live(); err != nil {
		return problem.New(wire.CodeNotLive, err.Error())
	}
	return x.send(http.StatusOK, contentTypeText, []byte("ok\n"))
}

// ready answers /readyz. It succeeds if this node can serve requests, which includes a follower that forwards them.
func (h health) ready(x *exchange) error {
	switch err := h.node.Ready(); {
	case errors.Is(err, cluster.ErrShuttingDown):
		return problem.New(wire.CodeShuttingDown, err.Error())
	case err != nil:
		return problem.New(wire.CodeNotReady, err.Error())
	}
	return x.send(http.StatusOK, contentTypeText, []byte("ok\n"))
}

// scrape answers /metrics. It collects the whole answer in memory, and passes it to x.send like any other answer. That
// frees the admission slot before the client reads.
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

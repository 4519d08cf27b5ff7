package server

import (
	"fmt"
	"net"
	"net/http"
	"time"

	"fencepost/cluster"
)

const probeTimeout = 10 * time.Second

// serveProbes serves /livez and /readyz over plain HTTP, for health probes that can't present a client certificate.
// With this separate port, the API's port can still require a certificate in the TLS handshake. If address is empty,
// serveProbes does nothing.
// api is the API's HTTP server, whose limits and error log the probes share.
func serveProbes(address string, node *cluster.Node, api *http.Server) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen on --probe-addr: %w", err)
	}
	routes := http.NewServeMux()
	routes.Handle("GET /livez", probe(node.Live))
	routes.Handle("GET /readyz", probe(node.Ready))
	s := &http.Server{
		Handler: routes, ReadTimeout: probeTimeout, WriteTimeout: probeTimeout, MaxHeaderBytes: api.MaxHeaderBytes, ErrorLog: api.ErrorLog,
		ConnState: api.ConnState, // this hook counts connections, so these count toward the API's connection limit
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	return func() {
		s.Close()
		<-served
	}, nil
}

// probe returns a handler that answers 503 if check fails. It gives no reason, because the port needs no
// authentication.
func probe(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if check() != nil {
			http.Error(w, "unavailable", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}

package server

import (
	"fmt"
	"net"
	"net/http"
	_ "net/http/pprof" // into http.DefaultServeMux, which serves nothing else
	"time"

	"fencepost/cmd/fencepost/internal/exit"
)

// serveProfiles lets 'go tool pprof' look into the process, from this machine only: profiles show
// what others do.
func serveProfiles(address string) (stop func(), err error) {
	if !isLoopback(address) {
		return nil, exit.UsageError(fmt.Errorf("--pprof-addr %s can be reached from other machines: use 127.0.0.1", address))
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen for profiles: %w", err)
	}
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	return func() { s.Close(); <-served }, nil
}

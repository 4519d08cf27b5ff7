package server

import (
	"fmt"
	"net"
	"net/http"
	_ "net/http/pprof" // registers its handlers in http.DefaultServeMux, which only serveProfiles serves
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/raftmetrics"
)

// processMetrics returns the metrics that exist once per process: those of the Go runtime, those that the kernel keeps
// about the process, and those of the Raft library.
//
// Raft reports through the library go-metrics, which passes all measurements to one global receiver, its "sink".
func processMetrics(log hclog.Logger) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	sink := raftmetrics.New("fencepost_")
	registry.MustRegister(sink)
	// The service name is empty, because go-metrics would otherwise copy the name of every sample to prefix it.
	config := metrics.DefaultConfig("")
	config.EnableHostname = false
	config.EnableRuntimeMetrics = false
	if _, err := metrics.NewGlobal(config, sink); err != nil {
		log.Warn("Raft's own metrics are not served", "error", err)
	}
	return registry
}

// serveProfiles serves Go's profiles for 'go tool pprof'. It accepts only a loopback address, because profiles reveal
// what other clients do.
func serveProfiles(address string) (stop func(), err error) {
	if err := checkProfileAddress(address); err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen for profiles: %w", err)
	}
	// Without a Handler, the server uses http.DefaultServeMux, which has the profiles.
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	return func() { s.Close(); <-served }, nil
}

func checkProfileAddress(address string) error {
	if !isLoopback(address) {
		return exit.UsageError(fmt.Errorf("--pprof-addr %s can be reached from other machines: use 127.0.0.1", address))
	}
	return nil
}

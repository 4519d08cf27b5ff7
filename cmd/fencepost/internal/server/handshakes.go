package server

import (
	"crypto/tls"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"fencepost/cluster/certs"
)

// tlsConfigWithWaitMetric returns the API's TLS configuration, and registers a histogram of how long handshakes wait.
// Handshakes are expensive, so a node starts them one after another. Package certs makes each wait for its turn inside
// the callback GetConfigForClient, so tlsConfigWithWaitMetric times that callback.
func tlsConfigWithWaitMetric(source *certs.Source, registry prometheus.Registerer) *tls.Config {
	waits := promauto.With(registry).NewHistogram(prometheus.HistogramOpts{
		Name:    "fencepost_tls_handshake_wait_seconds",
		Help:    "Time that a TLS handshake of the API has waited for its turn. The count is the number of handshakes.",
		Buckets: []float64{.001, .005, .02, .05, .1, .2, .5, 1, 2, 5},
	})
	config := source.ServerConfig()
	awaitTurn := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		defer prometheus.NewTimer(waits).ObserveDuration()
		return awaitTurn(hello)
	}
	return config
}

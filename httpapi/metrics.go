package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metrics holds the Prometheus metrics of the HTTP API, in a registry of their own.
type metrics struct {
	registry *prometheus.Registry
	seconds  *prometheus.HistogramVec // request durations, by route, method and status
	unknown  prometheus.Counter       // mutations that were answered with an unknown outcome (504)
	streamed prometheus.Counter       // operations that arrived on streams
}

func newMetrics(version string) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "fencepost_http_request_seconds", Help: "Time from the arrival of a request to its answer.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .1, .5, 2.5},
		}, []string{"route", "method", "code"}),
		unknown: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_outcomes_unknown_total", Help: "Mutations that this node had to answer with 504.",
		}),
		streamed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_stream_operations_total", Help: "Operations that came on streams. fencepost_http_request_seconds counts them like plain requests.",
		}),
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "fencepost_build_info", Help: "Always 1; the version is the label.", ConstLabels: prometheus.Labels{"version": version},
	})
	build.Set(1)
	m.registry.MustRegister(m.seconds, m.unknown, m.streamed, build)
	return m
}

// observe records the duration of a request on this route. Looking up a histogram by its labels costs more than the
// rest of a small request, so r.observers, a sync.Map, caches the histogram for each method and status code.
// r.seconds is metrics.seconds.
func (r *route) observe(method string, code int, took time.Duration) {
	methods := [...]string{"other", http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodHead}
	// A method that is not listed gets index 0, "other", so that clients can't create labels.
	methodIndex := max(0, slices.Index(methods[:], method))
	cacheKey := code*len(methods) + methodIndex // a different number for each pair of status code and method
	observer, ok := r.observers.Load(cacheKey)
	if !ok {
		observer, _ = r.observers.LoadOrStore(cacheKey, r.seconds.WithLabelValues(r.path, methods[methodIndex], strconv.Itoa(code)))
	}
	observer.(prometheus.Observer).Observe(took.Seconds())
}

// newScrape returns the handler of /metrics. It serves three sets of metrics: those of the API (m), those of the
// node's status and state (collector), and any further ones (others, which may be nil).
func newScrape(m *metrics, node Node, others prometheus.Gatherer, log hclog.Logger) http.Handler {
	m.registry.MustRegister(collector{node})
	all := prometheus.Gatherers{m.registry}
	if others != nil {
		all = append(all, others)
	}
	return promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorLog: errorLog(log), ErrorHandling: promhttp.ContinueOnError})
}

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

// metrics are what this layer measures itself, in a registry of its own.
type metrics struct {
	registry *prometheus.Registry
	seconds  *prometheus.HistogramVec
	unknown  prometheus.Counter
	streamed prometheus.Counter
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

// observe notes how long a request took. Looking up an observer by its labels
// costs more than the rest of a small request, so each is looked up once.
func (r *route) observe(method string, code int, took time.Duration) {
	methods := [...]string{"other", http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodHead}
	m := max(0, slices.Index(methods[:], method)) // a client's word is never a label
	key := code*len(methods) + m
	o, ok := r.observers.Load(key)
	if !ok {
		o, _ = r.observers.LoadOrStore(key, r.seconds.WithLabelValues(r.path, methods[m], strconv.Itoa(code)))
	}
	o.(prometheus.Observer).Observe(took.Seconds())
}

// newScrape serves the own metrics, those of the state, and others'.
func newScrape(m *metrics, node Node, others prometheus.Gatherer, log hclog.Logger) http.Handler {
	m.registry.MustRegister(collector{node})
	all := prometheus.Gatherers{m.registry}
	if others != nil {
		all = append(all, others)
	}
	return promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorLog: errorLog(log), ErrorHandling: promhttp.ContinueOnError})
}

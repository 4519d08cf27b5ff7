// Package raftmetrics exports the measurements of hashicorp/raft as Prometheus metrics. Raft reports them through the
// library go-metrics, which passes them to a "sink".
//
// go-metrics has its own sink for Prometheus, but that is too slow. Raft takes about twenty samples for each entry, and
// that sink allocates for every sample and sorts them in batches, which costs an eighth of a write's time. The Sink
// here exports the same metric names and types, but only counts the samples in a histogram (quantiles.go).
package raftmetrics

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// A Sink receives measurements from go-metrics, and is a Prometheus collector that exports them. It is safe for
// concurrent use.
//
// It never removes a series. That is affordable because Raft has a fixed set of series, plus a few for each member.
type Sink struct {
	prefix string

	mu   sync.RWMutex
	byID map[string]*series // find builds the map key from a series' kind, name and labels
}

// A kind is a Prometheus metric type.
type kind byte

const (
	gauge kind = iota
	counter
	summary
)

// A series is one metric with one set of labels.
type series struct {
	kind kind
	desc *prometheus.Desc

	mu     sync.Mutex     // guards the fields below
	value  float64        // the current value or, for a summary, the sum of all samples
	count  uint64         // the number of a summary's samples
	recent *recentSamples // a histogram of the last few seconds, for the quantiles; nil unless this is a summary
}

// New returns a sink whose metrics' names begin with prefix.
func New(prefix string) *Sink {
	return &Sink{prefix: prefix, byID: map[string]*series{}}
}

// SetGauge and the methods below, up to AddSampleWithLabels, implement go-metrics' interface for sinks. Their key holds
// the parts of a metric's name, such as {"raft", "commitTime"}.
func (s *Sink) SetGauge(key []string, value float32)    { s.SetGaugeWithLabels(key, value, nil) }
func (s *Sink) IncrCounter(key []string, value float32) { s.IncrCounterWithLabels(key, value, nil) }
func (s *Sink) AddSample(key []string, value float32)   { s.AddSampleWithLabels(key, value, nil) }

// EmitKey does nothing: Prometheus has no such type, and Raft doesn't use it.
func (s *Sink) EmitKey([]string, float32) {}

func (s *Sink) SetGaugeWithLabels(key []string, value float32, labels []metrics.Label) {
	g := s.find(gauge, key, labels)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.value = float64(value)
}

func (s *Sink) IncrCounterWithLabels(key []string, value float32, labels []metrics.Label) {
	c := s.find(counter, key, labels)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.value += float64(value)
}

func (s *Sink) AddSampleWithLabels(key []string, value float32, labels []metrics.Label) {
	m := s.find(summary, key, labels)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.value += float64(value)
	m.count++
	m.recent.add(value)
}

// find returns the series with this kind, name and labels, and creates it on first use. key holds the parts of the
// name. Later calls for the same series allocate nothing.
func (s *Sink) find(k kind, key []string, labels []metrics.Label) *series {
	// A buffer of constant size stays on the stack, and Go does not copy string(id) for a map lookup.
	id := make([]byte, 0, 192)
	id = append(id, byte(k))
	for _, part := range key {
		id = append(id, part...)
		id = append(id, '_')
	}
	for _, label := range labels {
		id = append(id, ';')
		id = append(id, label.Name...)
		id = append(id, '=')
		id = append(id, label.Value...)
	}

	s.mu.RLock()
	found := s.byID[string(id)]
	s.mu.RUnlock()
	if found != nil {
		return found
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID[string(id)] == nil { // another goroutine may have created it in the meantime
		s.byID[string(id)] = s.newSeries(k, key, labels)
	}
	return s.byID[string(id)]
}

// toMetricName replaces characters that Prometheus does not allow in a metric's name.
var toMetricName = strings.NewReplacer(" ", "_", ".", "_", "=", "_", "-", "_", "/", "_")

func (s *Sink) newSeries(k kind, key []string, labels []metrics.Label) *series {
	name := toMetricName.Replace(s.prefix + strings.Join(key, "_"))
	constLabels := prometheus.Labels{}
	for _, label := range labels {
		constLabels[label.Name] = strings.ToValidUTF8(label.Value, "?")
	}
	// The name also serves as the help text, and there are no variable labels (nil).
	created := &series{kind: k, desc: prometheus.NewDesc(name, name, nil, constLabels)}
	if k == summary {
		created.recent = &recentSamples{began: time.Now()}
	}
	return created
}

// Describe sends no descriptions, because a series is not known until Raft first reports it.
func (s *Sink) Describe(chan<- *prometheus.Desc) {}

// Collect sends every series to out. It holds no lock while it sends, so a slow receiver can't block Raft.
func (s *Sink) Collect(out chan<- prometheus.Metric) {
	s.mu.RLock()
	all := slices.Collect(maps.Values(s.byID))
	s.mu.RUnlock()

	for _, one := range all {
		metric, err := one.metric()
		if err != nil {
			metric = prometheus.NewInvalidMetric(one.desc, err)
		}
		out <- metric
	}
}

// metric returns the current value of the series, in the form that Prometheus collects.
func (m *series) metric() (prometheus.Metric, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.kind {
	case gauge:
		return prometheus.NewConstMetric(m.desc, prometheus.GaugeValue, m.value)
	case counter:
		return prometheus.NewConstMetric(m.desc, prometheus.CounterValue, m.value)
	}
	quantiles := map[float64]float64{}
	for _, q := range []float64{0.5, 0.9, 0.99} {
		quantiles[q] = m.recent.quantile(q)
	}
	return prometheus.NewConstSummary(m.desc, m.count, m.value, quantiles)
}

// Package raftmetrics serves what hashicorp/raft measures as Prometheus metrics.
//
// Raft takes about twenty samples for each entry. The Prometheus sink of go-metrics allocates for every
// sample, and sorts them in batches, which takes an eighth of a write's time. This sink has the same
// names and types, and only counts.
package raftmetrics

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/prometheus/client_golang/prometheus"
)

// A Sink is a sink of go-metrics, and a Prometheus collector. It is safe for concurrent use.
//
// It keeps every series for as long as it lives. Raft has a fixed set, and a few more for each member.
type Sink struct {
	prefix string

	mu   sync.RWMutex
	byID map[string]*series
}

type kind byte

const (
	gauge kind = iota
	counter
	summary
)

type series struct {
	kind kind
	desc *prometheus.Desc

	mu     sync.Mutex // guards what follows
	value  float64    // of a summary: the sum of all samples
	count  uint64
	recent *recentSamples // only of a summary
}

// New returns a sink whose metrics' names begin with prefix.
func New(prefix string) *Sink {
	return &Sink{prefix: prefix, byID: map[string]*series{}}
}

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

// find returns a series, which it makes at the first call. Later calls allocate nothing.
func (s *Sink) find(k kind, key []string, labels []metrics.Label) *series {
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
	if s.byID[string(id)] == nil {
		s.byID[string(id)] = s.newSeries(k, key, labels)
	}
	return s.byID[string(id)]
}

var toMetricName = strings.NewReplacer(" ", "_", ".", "_", "=", "_", "-", "_", "/", "_")

func (s *Sink) newSeries(k kind, key []string, labels []metrics.Label) *series {
	name := toMetricName.Replace(s.prefix + strings.Join(key, "_"))
	constant := prometheus.Labels{}
	for _, label := range labels {
		constant[label.Name] = strings.ToValidUTF8(label.Value, "?")
	}
	created := &series{kind: k, desc: prometheus.NewDesc(name, name, nil, constant)}
	if k == summary {
		created.recent = &recentSamples{began: time.Now()}
	}
	return created
}

// Describe describes nothing, because the series appear as Raft measures them.
func (s *Sink) Describe(chan<- *prometheus.Desc) {}

// Collect sends every series. Raft doesn't wait for a slow receiver.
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

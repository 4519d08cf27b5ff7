// Package leasetime measures how long leases are waited for and held.
//
// A ticket is the index of the entry that queued a request, and a token is the index of the entry that granted it.
// So it is enough to know when past entries were applied, and nothing is kept per lease.
package leasetime

import (
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// accuracy is the last part of the help text of both histograms.
const accuracy = " A time may be 2% too long, and leaves out periods without a leader. Some are missed after a failover or a restart."

// Meter is a Prometheus collector with histograms of the waiting and holding times of leases. Record and Forget must not
// be called concurrently.
type Meter struct {
	// starts maps the index of an entry that queued or granted a request to the cluster clock at that entry. For older
	// entries the time is approximate, which bounds the memory.
	starts timeline

	waited            prometheus.Histogram
	held              *prometheus.HistogramVec
	released, expired prometheus.Observer // the two series of held
}

// New returns an empty Meter.
func New() *Meter {
	buckets := []float64{.001, .005, .025, .1, .25, 1, 2.5, 10, 30, 60, 300, 900, 3600, 6 * 3600, 24 * 3600}
	m := &Meter{
		waited: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "fencepost_lease_wait_seconds", Buckets: buckets,
			Help: "Time that a granted request spent in the queue; 0 if the lease was free. Only the leader counts, so sum over the nodes." + accuracy,
		}),
		held: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "fencepost_lease_held_seconds", Buckets: buckets,
			Help: "Time from a grant until the lease was released or expired. Only the leader counts, so sum over the nodes." + accuracy,
		}, []string{"end"}),
	}
	m.released = m.held.WithLabelValues("released")
	m.expired = m.held.WithLabelValues("expired")
	return m
}

// Record takes the events of an entry, and the cluster clock after it. Every node records every entry, so that a new
// leader knows when the leases began. led says whether this node led in the entry's term. Only that node updates the
// histograms, so that no entry is counted twice.
func (m *Meter) Record(index, clockMS uint64, events []fsm.Event, led bool) {
	for i := range events {
		e := &events[i]
		if e.Kind == fsm.EventQueued || e.Kind == fsm.EventGranted {
			m.starts.add(index, clockMS)
		}
		if led {
			m.count(e, clockMS)
		}
	}
}

// count adds the wait or the holding time that an event ends, if any, to its histogram.
func (m *Meter) count(e *fsm.Event, clockMS uint64) {
	switch {
	// A restore ends all leases, but keeps their names blocked for a while. This event only frees such a name, so it is
	// not counted.
	case e.Reason == fsmpb.Reason_REASON_RESTORED:
	case e.Kind == fsm.EventGranted && e.Ticket == 0: // granted without waiting
		m.waited.Observe(0)
	case e.Kind == fsm.EventGranted:
		m.observeSince(m.waited, e.Ticket, clockMS)
	case e.Kind == fsm.EventReleased:
		m.observeSince(m.released, e.PreviousToken, clockMS) // PreviousToken is the token of the holder that has ended
	case e.Kind == fsm.EventExpired:
		m.observeSince(m.expired, e.PreviousToken, clockMS)
	}
}

// observeSince adds the seconds from the entry at index until clockMS to the histogram, if that entry's time is known.
func (m *Meter) observeSince(histogram prometheus.Observer, index, clockMS uint64) {
	if startMS, known := m.starts.at(index); known {
		histogram.Observe(float64(clockMS-startMS) / 1000)
	}
}

// Forget discards all start times. It is for a node that skips entries by loading a Raft snapshot. Waits and leases that
// began before the snapshot are then not counted.
func (m *Meter) Forget() { m.starts = nil }

// Describe implements [prometheus.Collector].
func (m *Meter) Describe(ch chan<- *prometheus.Desc) {
	m.waited.Describe(ch)
	m.held.Describe(ch)
}

// Collect implements [prometheus.Collector].
func (m *Meter) Collect(ch chan<- prometheus.Metric) {
	m.waited.Collect(ch)
	m.held.Collect(ch)
}

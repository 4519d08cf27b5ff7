package cluster

import (
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/lifecycle"
)

// metrics holds the measurements that only the node can make. Metrics about the state, such as the number of
// leases, are read from the state by the package that serves them.
type metrics struct {
	registry      *prometheus.Registry
	commit        prometheus.Histogram
	append        prometheus.Histogram
	leaderChanges prometheus.Counter
	pauses        prometheus.Counter

	diskFull        prometheus.Gauge
	snapshotsMissed prometheus.Counter
	logEntries      prometheus.Gauge
}

func newMetrics() *metrics {
	registry := prometheus.NewRegistry()
	register := promauto.With(registry)
	return &metrics{
		registry: registry,
		commit: register.NewHistogram(prometheus.HistogramOpts{
			Name: "fencepost_commit_seconds", Help: "Time from a proposal to its outcome, on the leader.",
			Buckets: []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5},
		}),
		append: register.NewHistogram(prometheus.HistogramOpts{
			Name: "fencepost_log_append_seconds", Help: "Time to make entries durable in this node's log, the disk's flush included.",
			Buckets: []float64{.0001, .0002, .0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5},
		}),
		leaderChanges: register.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_leader_changes_total", Help: "Leaders that this node has seen since it started.",
		}),
		pauses: register.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_pauses_total", Help: "Times that this process was paused for as long as the leader lease.",
		}),
		diskFull: register.NewGauge(prometheus.GaugeOpts{
			Name: "fencepost_disk_full", Help: "1 while this node finds no room on its disk for the log: it lacks bytes, inodes or quota.",
		}),
		snapshotsMissed: register.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_snapshots_failed_total", Help: "Snapshots that this node could not take; until it can, its log grows.",
		}),
		logEntries: register.NewGauge(prometheus.GaugeOpts{
			Name: "fencepost_log_entries", Help: "Entries in this node's log.",
		}),
	}
}

// Metrics returns this node's metrics, for Prometheus to gather.
func (n *Node) Metrics() prometheus.Gatherer { return n.metrics.registry }

// collectorFunc is a Prometheus collector that measures at each scrape. Its Describe announces no metrics,
// because the set may differ from one scrape to the next.
type collectorFunc func(chan<- prometheus.Metric)

func (collectorFunc) Describe(chan<- *prometheus.Desc)      {}
func (f collectorFunc) Collect(ch chan<- prometheus.Metric) { f(ch) }

// gaugeNow returns a gauge with the value v, for one scrape.
func gaugeNow(name, help string, v float64, labels prometheus.Labels) prometheus.Metric {
	return prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, v)
}

// collect sends the gauges that are measured at each scrape: spare voters, free disk space, rejected files and
// the expiry of certificates.
func (rp *reporter) collect(ch chan<- prometheus.Metric) {
	if mb := rp.life.Member(); mb != nil && mb.Raft.State() == raft.Leader {
		ch <- gaugeNow("fencepost_spare_voters", "How many more voters may fail before the cluster stops. Only the leader tells it.", float64(rp.spareVoters(mb)), nil)
	}
	if free, known := backup.DiskFree(rp.cfg.DataDir); known {
		ch <- gaugeNow("fencepost_disk_free_bytes", "Room on the file system of this node's data directory.", float64(free), nil)
	}
	for _, f := range rp.cfg.reloadedFiles() {
		rejected := 0.0
		if f.Rejected != "" {
			rejected = 1
		}
		ch <- gaugeNow("fencepost_file_rejected", "1 while this node cannot reload its permissions or TLS files, and keeps the last good version.",
			rejected, prometheus.Labels{"use": f.Use})
	}
	for _, cert := range rp.cfg.certificates() {
		ch <- gaugeNow("fencepost_certificate_expires_seconds", "Seconds until this node's certificate expires; negative once it has.", cert.Left().Seconds(), prometheus.Labels{"use": cert.Use})
	}
}

// UsageCollector returns a collector that reports the result of usages as fencepost_limit_used_ratio.
func UsageCollector(usages func() []Usage) prometheus.Collector {
	return collectorFunc(func(ch chan<- prometheus.Metric) {
		for _, u := range usages() {
			if u.Max > 0 {
				ch <- gaugeNow("fencepost_limit_used_ratio", "How much of a limit is used, from 0 to 1. The label is the flag that sets the limit.",
					float64(u.Used)/float64(u.Max), prometheus.Labels{"limit": u.Name})
			}
		}
	})
}

// spareVoters returns how many more voters may fail: the number that are up to date with this leader, itself
// included, minus a majority.
//
// A follower counts as up to date if it has lacked at most 100 committed entries at some time within the last three
// heartbeat timeouts.
func (rp *reporter) spareVoters(mb *lifecycle.Member) int {
	var voters, up int
	for _, s := range mb.Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if id := string(s.ID); id == rp.identity.Get().ID || mb.Transport.IsUpToDate(id, 3*rp.cfg.Heartbeat) {
			up++
		}
	}
	return up - (voters/2 + 1)
}

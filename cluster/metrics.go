package cluster

import (
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/backup"
)

// metrics are what only the node can count; what the state knows is read from
// the state by whoever serves it.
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
	m := &metrics{
		registry: prometheus.NewRegistry(),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "fencepost_commit_seconds", Help: "Time from a proposal to its outcome, on the leader.",
			Buckets: []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5},
		}),
		append: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "fencepost_log_append_seconds", Help: "Time to make entries durable in this node's log, the disk's flush included.",
			Buckets: []float64{.0001, .0002, .0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5},
		}),
		leaderChanges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_leader_changes_total", Help: "Leaders that this node has seen since it started.",
		}),
		pauses: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_pauses_total", Help: "Times that this process was paused for as long as the leader lease.",
		}),
		diskFull: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "fencepost_disk_full", Help: "1 while this node finds no room on its disk for the log.",
		}),
		snapshotsMissed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fencepost_snapshots_failed_total", Help: "Snapshots that this node could not take; until it can, its log grows.",
		}),
		logEntries: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "fencepost_log_entries", Help: "Entries in this node's log.",
		}),
	}
	m.registry.MustRegister(m.commit, m.append, m.leaderChanges, m.pauses, m.diskFull, m.snapshotsMissed, m.logEntries)
	return m
}

// Metrics gathers what this node counts.
func (n *Node) Metrics() prometheus.Gatherer { return n.metrics.registry }

// gauges tell, at the time of a scrape, how many more nodes may fail and how full this one is.
type gauges struct {
	cfg                       *Config
	identity                  *identity
	life                      *lifecycle
	spare, rejected, diskFree *prometheus.Desc
}

func newGauges(cfg *Config, id *identity, life *lifecycle) *gauges {
	return &gauges{
		cfg: cfg, identity: id, life: life,
		spare:    prometheus.NewDesc("fencepost_spare_voters", "How many more voters may fail before the cluster stops. Only the leader tells it.", nil, nil),
		rejected: prometheus.NewDesc("fencepost_file_rejected", "1 while this node cannot reload its permissions or TLS files, and keeps the last good version.", []string{"use"}, nil),
		diskFree: prometheus.NewDesc("fencepost_disk_free_bytes", "Room on the file system of this node's data directory.", nil, nil),
	}
}

func (g *gauges) Describe(ch chan<- *prometheus.Desc) {
	ch <- g.spare
	ch <- g.rejected
	ch <- g.diskFree
}

func (g *gauges) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	if mb := g.life.member.Load(); mb != nil && mb.raft.State() == raft.Leader {
		gauge(g.spare, float64(g.spareVoters(mb)))
	}
	if free, known := backup.DiskFree(g.cfg.DataDir); known {
		gauge(g.diskFree, float64(free))
	}
	for _, f := range g.cfg.reloadedFiles() {
		rejected := 0.0
		if f.Rejected != "" {
			rejected = 1
		}
		gauge(g.rejected, rejected, f.Use)
	}
}

// UsageCollector reports limits as fencepost_limit_used_ratio.
func UsageCollector(usages func() []Usage) prometheus.Collector {
	return &usageGauges{usages, prometheus.NewDesc("fencepost_limit_used_ratio",
		"How much of a limit is used, from 0 to 1. The label is the flag that sets the limit.", []string{"limit"}, nil)}
}

type usageGauges struct {
	usages func() []Usage
	desc   *prometheus.Desc
}

func (g *usageGauges) Describe(ch chan<- *prometheus.Desc) { ch <- g.desc }

func (g *usageGauges) Collect(ch chan<- prometheus.Metric) {
	for _, u := range g.usages() {
		if u.Max > 0 {
			ch <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(u.Used)/float64(u.Max), u.Name)
		}
	}
}

// spareVoters is how many more voters than a majority are up and have caught up with this leader.
func (g *gauges) spareVoters(mb *member) int {
	var voters, up int
	for _, s := range mb.configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if id := string(s.ID); id == g.identity.get().ID || mb.transport.IsUpToDate(id, 3*g.cfg.Heartbeat) {
			up++
		}
	}
	return up - (voters/2 + 1)
}

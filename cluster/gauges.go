package cluster

import (
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/backup"
)

// gauges tell, at the time of a scrape, how many more nodes may fail and how full this one is.
type gauges struct {
	node                      *Node
	spare, rejected, diskFree *prometheus.Desc
}

func newGauges(n *Node) *gauges {
	return &gauges{
		node:     n,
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
	n := g.node
	if mb := n.member.Load(); mb != nil && mb.raft.State() == raft.Leader {
		gauge(g.spare, float64(n.spareVoters(mb)))
	}
	if free, known := backup.DiskFree(n.cfg.DataDir); known {
		gauge(g.diskFree, float64(free))
	}
	for _, f := range n.reloadedFiles() {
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
func (n *Node) spareVoters(mb *member) int {
	var voters, up int
	for _, s := range mb.configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if id := string(s.ID); id == n.identity().ID || mb.transport.IsUpToDate(id, 3*n.cfg.Heartbeat) {
			up++
		}
	}
	return up - (voters/2 + 1)
}

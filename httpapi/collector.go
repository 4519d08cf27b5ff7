package httpapi

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// collector is a prometheus.Collector for the node's status and the state machine's counts, which it reads from this
// node at each scrape. Names of leases, keys and holders never become labels.
type collector struct{ node Node }

// Describe announces no metrics. Prometheus's library then doesn't check what Collect sends against a fixed list.
// Collect omits some metrics when it can't read the state.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name, help string, v uint64, labels prometheus.Labels) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc("fencepost_"+name, help, nil, labels), kind, float64(v))
	}
	gauge := func(name, help string, v uint64) { send(prometheus.GaugeValue, name, help, v, nil) }
	status := c.node.Status()
	gauge("has_leader", "1 if this node knows a leader.", oneIf(status.IsLeader || status.LeaderURL != ""))
	gauge("is_leader", "1 if this node leads.", oneIf(status.IsLeader))
	gauge("watchers", "Watches and mirrors served by this node.", uint64(status.Watchers))

	var counts fsm.Counts
	var totals fsm.Totals
	var floor, index, backupMS uint64
	// Each node reports what it has applied itself.
	_, err := c.node.Read(context.Background(), service.StaleRead, func(s *fsm.State) {
		counts, totals, floor, index, backupMS = s.Counts(), s.Totals(), s.Floor(), s.Index(), s.BackupSavedUnixMS()
	})
	if err != nil {
		return // better to omit the other metrics than to report wrong values
	}
	gauge("index", "Index of the last entry applied here.", index)
	gauge("floor", "Tokens at or below it are refused on every key.", floor)
	// After a restore or recovery, the leases from before it have ended, but block their names for a while.
	// counts.Held includes those, so subtract them.
	gauge("leases_held", "Leases that are held.", uint64(counts.Held-counts.Blocked))
	gauge("leases_blocked", "Leases from before a restore or recovery that block their names until their time is up.", uint64(counts.Blocked))
	gauge("waiters", "Requests queued for a lease.", uint64(counts.Waiters))
	gauge("keys", "Guarded keys with a value.", uint64(counts.Keys))
	gauge("data_bytes", "Bytes of keys, values and watermarks that count against the quota.", uint64(counts.DataBytes))
	gauge("last_backup_timestamp_seconds", "When a client last reported that it had stored a whole backup, in Unix time; 0 if none has.", backupMS/1000)
	counter := func(name, what string, v uint64, labels prometheus.Labels) {
		send(prometheus.CounterValue, name+"_total", what+" since the cluster was made.", v, labels)
	}
	counter("grants", "Leases granted", totals.Grants, nil)
	counter("renewals", "Leases renewed", totals.Renewals, nil)
	counter("expirations", "Leases ended by the clock", totals.Expirations, nil)
	counter("releases", "Leases released", totals.Releases, nil)
	for reason, n := range map[string]uint64{
		wire.ReasonBelowWatermark: totals.BelowWatermark, wire.ReasonNewerIssued: totals.NewerIssued, wire.ReasonNotOnRecord: totals.NotOnRecord,
		wire.ReasonNotHeld: totals.NotHeld, string(wire.CodeWrongLease): totals.WrongLease, string(wire.CodeTokenNotIssued): totals.NotIssued,
	} {
		counter("stale_writes_refused", "Guarded writes refused for their token", n, prometheus.Labels{"reason": reason})
	}
}

func oneIf(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

package cluster

import (
	"context"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/internal/history"
)

// Each node keeps a history on its own disk, outside the replicated state: the past holders of leases, and
// refused writes. Package internal/history implements it. This file connects it to the node, and exports its
// types.

// The types of a query of the history, and of its answer.
type (
	HistoryQuery  = history.Query
	HistoryAnswer = history.Answer
	HistoryRecord = history.Record
	HistoryGap    = history.Gap
)

// The reasons for a gap in the history.
const (
	HistoryNotRecorded = history.NotRecorded // this node did not record that part, or has lost it
	HistoryDropped     = history.Dropped     // dropped to make room for newer records
	HistoryLimited     = history.Limited     // left out because of the query's limit
)

// MinHistoryBytes and MaxHistoryBytes bound Config.MaxHistoryBytes. LeastHistoryKept and MostHistoryKept bound
// how many holders, and how many refused writes, are kept for one lease.
const (
	MinHistoryBytes  = history.MinBytes
	MaxHistoryBytes  = history.MaxBytes
	LeastHistoryKept = history.LeastKept
	MostHistoryKept  = history.MostKept
)

// historyDiskReserve is the disk space that the history leaves free for the log and snapshots, in addition to the
// size of the last snapshot.
const historyDiskReserve = 128 << 20

// newHistory creates the history's store, and registers its metrics.
func (n *Node) newHistory() *history.Store {
	hasRoom := func() bool {
		free := n.quotas.DiskFree() // nil if unknown
		return free == nil || *free >= historyDiskReserve+n.machine.LastSnapshotBytes.Load()
	}
	s := history.New(filepath.Join(n.cfg.DataDir, "history"), n.cfg.MaxHistoryBytes, hasRoom, n.cfg.Logger.Named("history"))
	n.metrics.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "fencepost_history_bytes", Help: "Size of the history of leases on this node's disk."},
			func() float64 { return float64(s.Bytes.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "fencepost_history_missed_total", Help: "Events that this node left out of the history, because its disk was too slow or too full."},
			func() float64 { return float64(s.Dropped.Load()) }))
	return s
}

// History returns what this node has recorded about a lease, or about refused writes. It fails only if ctx is
// done.
func (n *Node) History(ctx context.Context, q HistoryQuery) (HistoryAnswer, error) {
	return n.machine.History.Read(ctx, q)
}

package cluster

import (
	"context"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/internal/history"
)

// What a node remembers of leases after their end.
type (
	HistoryQuery  = history.Query
	HistoryAnswer = history.Answer
	HistoryRecord = history.Record
	HistoryGap    = history.Gap
)

// Why a history has a gap.
const (
	HistoryNotRecorded = history.NotRecorded
	HistoryDropped     = history.Dropped
	HistoryLimited     = history.Limited
)

// The limits of Config.MaxHistoryBytes, and how many holders and refusals of a lease are kept.
const (
	MinHistoryBytes  = history.MinBytes
	MaxHistoryBytes  = history.MaxBytes
	LeastHistoryKept = history.LeastKept
	MostHistoryKept  = history.MostKept
)

// historyDiskReserve is the free space that the history leaves to the log and to snapshots, beside the size of one.
const historyDiskReserve = 128 << 20

func (n *Node) newHistory() *history.Store {
	hasRoom := func() bool {
		free := n.quotas.diskFreeBytes.Load()
		return free == nil || *free >= historyDiskReserve+n.machine.LastSnapshot.Load()
	}
	s := history.New(filepath.Join(n.cfg.DataDir, "history"), n.cfg.MaxHistoryBytes, hasRoom, n.cfg.Logger.Named("history"))
	n.metrics.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "fencepost_history_bytes", Help: "Size of the history of leases on this node's disk."},
			func() float64 { return float64(s.Bytes.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "fencepost_history_missed_total", Help: "Events that this node left out of the history, because its disk was too slow or too full."},
			func() float64 { return float64(s.Dropped.Load()) }))
	return s
}

// History is what this node has recorded of a lease, or of refused writes. The error is that of ctx.
func (n *Node) History(ctx context.Context, q HistoryQuery) (HistoryAnswer, error) {
	return n.machine.History.Read(ctx, q)
}

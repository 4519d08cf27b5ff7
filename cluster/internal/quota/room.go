package quota

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

// This file decides whether a backup fits on a node. The backup is in a spool, a temporary file on the leader.

// Room has the figures, in bytes, by which the leader decides whether a backup fits on a node.
type Room struct {
	MemoryUsed   uint64  `json:"memory_used"`  // excludes the keys of an unfinished restore
	MemoryLimit  uint64  `json:"memory_limit"` // how much memory the data may take; 0 means no limit
	MaxDataBytes uint64  `json:"max_data_bytes"`
	DiskFree     *uint64 `json:"disk_free,omitempty"` // nil if unknown
}

// Room returns this node's Room.
func (q *Quotas) Room() Room {
	r := Room{DiskFree: q.diskFreeBytes.Load()}
	q.machine.View(func(s *fsm.State) {
		r.MaxDataBytes = q.cfg.MaxDataBytes
		r.MemoryUsed, r.MemoryLimit = q.memoryUse(s)
		// Subtract the keys of an unfinished restore, which the next restore discards, but don't go below 0.
		r.MemoryUsed -= min(r.MemoryUsed, s.StagedBytes())
	})
	return r
}

// WatchDiskSpace measures the free space in dir every second until ctx is done. It runs in the background, so
// that a hung disk does not block the status.
func (q *Quotas) WatchDiskSpace(ctx context.Context, dir string) {
	for running := true; running; running = await.Sleep(ctx, time.Second) {
		if free, known := backup.DiskFree(dir); known {
			q.NoteDiskFree(&free)
		}
	}
}

// DiskFree returns the free space on the node's disk, as last measured, or nil if that is unknown.
func (q *Quotas) DiskFree() *uint64 { return q.diskFreeBytes.Load() }

// NoteDiskFree sets Room.DiskFree.
func (q *Quotas) NoteDiskFree(bytes *uint64) { q.diskFreeBytes.Store(bytes) }

// MaxDataBytes returns the limit on the stored keys and values.
func (q *Quotas) MaxDataBytes() uint64 { return q.cfg.MaxDataBytes }

// A shortage is a QuotaError for a backup that does not fit. Its text says what a node needs, and how much. The
// fields of a QuotaError are what has run out, the limit, and the limit's name.
type shortage struct {
	quota QuotaError
	text  string
}

func (e *shortage) Error() string { return e.text }
func (e *shortage) Unwrap() error { return &e.quota }

// A NodeRoom is the Room of a named node.
type NodeRoom struct {
	Name string
	Room Room
}

// CheckFit refuses the backup in s if any of the nodes lacks the memory, quota or disk space for it. The error lists
// every shortage.
func CheckFit(s *backup.Spool, nodes []NodeRoom) error {
	var all []shortage
	for _, node := range nodes {
		all = append(all, node.Room.shortages(node.Name, s)...)
	}
	if len(all) == 0 {
		return nil
	}
	texts := []string{"the backup does not fit, and nothing was changed"}
	for _, e := range all {
		texts = append(texts, e.text)
	}
	return &shortage{all[0].quota, strings.Join(texts, ". ")}
}

// shortages returns what the named node, which has the room r, lacks for the backup in s.
func (r Room) shortages(node string, s *backup.Spool) (list []shortage) {
	add := func(quota QuotaError, format string, args ...any) {
		list = append(list, shortage{quota, "Node " + node + " needs " + fmt.Sprintf(format, args...)})
	}
	if need := s.Backup.Header.DataBytes; need > r.MaxDataBytes {
		add(QuotaError{"keys", r.MaxDataBytes, limitData}, "--max-data-bytes %d or more, and has %d", need, r.MaxDataBytes)
	}
	// s.MemoryBytes estimates the memory that the backup's keys need. They are loaded while the old keys are still
	// being served, so at the peak both are in memory. A MemoryLimit of 0 means no limit.
	memory := s.MemoryBytes + s.MemoryBytes/16 // the extra sixteenth is for the entries in flight
	tiny := memory <= r.MemoryLimit/64         // a tiny backup always fits, so that a restore can empty a full cluster
	if peak := r.MemoryUsed + memory; r.MemoryLimit > 0 && peak > r.MemoryLimit && !tiny {
		// Recommend a limit a quarter above the peak. Values are refused from four fifths of the limit, so they are
		// then still accepted at the peak, and a slightly different measurement does no harm. memoryFlagFor converts
		// the limit to the value of the flag.
		add(QuotaError{"data in memory", r.MemoryLimit, limitMemory},
			"%d MiB of memory for the backup beside the %d MiB in use, and may fill %d MiB: start it with --memory-limit %dMiB or more",
			mebibytes(memory), mebibytes(r.MemoryUsed), r.MemoryLimit>>20, mebibytes(memoryFlagFor(peak+peak/4)))
	}
	if need := backup.DiskNeeded(uint64(s.Backup.Bytes)); r.DiskFree != nil && need > *r.DiskFree { // DiskFree is nil if unknown
		add(QuotaError{What: "data on disk", Limit: *r.DiskFree}, "%d MiB free on the disk of its --data-dir, and has %d MiB", mebibytes(need), *r.DiskFree>>20)
	}
	return list
}

// mebibytes converts bytes to MiB, rounding up.
func mebibytes(bytes uint64) uint64 { return (bytes + 1<<20 - 1) >> 20 }

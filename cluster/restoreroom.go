package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm/fsmpb"
)

// This file checks, before a restore, that the backup fits on every member. Each member reports a Room: its memory in
// use, its limits on memory and data, and its free disk space. The backup is in a spool, a temporary file on the
// leader.

// roomAttempts is how many times a member is asked for its Room at most. A failed request is repeated only if the
// member still answers heartbeats.
const roomAttempts = 2

// A shortage is a QuotaError for a backup that does not fit. Its text says what a node needs, and how much. The
// fields of a QuotaError are what has run out, the limit, and the limit's name.
type shortage struct {
	quota QuotaError
	text  string
}

func (e *shortage) Error() string { return e.text }
func (e *shortage) Unwrap() error { return &e.quota }

// checkRoom refuses a backup if any member lacks the memory, quota or disk space for it. The error lists every
// shortage. A member that is down does not prevent a restore.
func (rs *restores) checkRoom(ctx context.Context, mb *lifecycle.Member, s *backup.Spool) error {
	own := rs.room()
	own.DiskFree = nil // skip this node's disk: it was checked during the upload, which now takes some of it
	all := own.shortages(rs.cfg.Name, s)
	members := rs.machine.Members()
	rooms := make([]*Room, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		if m.Id != rs.identity.Get().ID {
			wg.Go(func() { rooms[i] = rs.roomOf(ctx, mb, m) })
		}
	}
	wg.Wait()
	for i, r := range rooms {
		if r != nil {
			all = append(all, r.shortages(members[i].Name, s)...)
		}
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

// roomOf asks member m how much memory and disk space it has. It returns nil if the member does not say.
func (rs *restores) roomOf(ctx context.Context, mb *lifecycle.Member, m *fsmpb.Node) *Room {
	for try := 1; ; try++ {
		status, err := rs.askPeer(ctx, rs.cfg.url(m.HttpAddr))
		if err == nil && status.ID == m.Id && status.Condition != nil {
			return &status.Condition.Room
		}
		if err == nil || try == roomAttempts || !mb.AnswersHeartbeats(m.Id) {
			rs.cfg.Logger.Warn("cannot check whether the backup fits on a member: it does not answer", "name", m.Name, "error", err)
			return nil
		}
	}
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

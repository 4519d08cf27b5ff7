// Package compaction keeps a node's Raft log short, by taking snapshots.
package compaction

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm/fsmpb"
)

// compactCheckEvery is how often the node checks whether a snapshot is due.
const compactCheckEvery = 5 * time.Second

// MinTrailingEntries is the least number of entries that the log keeps after a snapshot, however large they are,
// so that a follower that is slightly behind does not need the snapshot. It overrides a smaller
// Thresholds.TrailingEntries.
const MinTrailingEntries = 256

// Thresholds say when the log is compacted, and by how much.
type Thresholds struct {
	// A Raft snapshot is due after this many entries, bytes of log, or time since the last one, whichever comes
	// first. SnapshotBytes is raised to three times the size of the last snapshot, if that is more. SnapshotEvery
	// counts only if an entry was applied.
	SnapshotEntries uint64
	SnapshotBytes   uint64
	SnapshotEvery   time.Duration
	// After a snapshot, the log keeps TrailingEntries entries for followers that are behind. It keeps fewer if they
	// would exceed a budget in bytes. That budget is TrailingBytes or the snapshot's size, whichever is larger.
	TrailingEntries uint64
	TrailingBytes   uint64
}

// DefaultThresholds returns the default settings.
func DefaultThresholds() Thresholds {
	return Thresholds{
		SnapshotEntries: 500_000,
		SnapshotBytes:   64 << 20,
		SnapshotEvery:   time.Hour,
		TrailingEntries: 10_240,
		TrailingBytes:   32 << 20,
	}
}

// Compactor keeps the log short. It decides when Raft takes a snapshot, and how many entries Raft keeps when it
// then truncates the log.
type Compactor struct {
	Thresholds *Thresholds
	Machine    *machine.Machine
	Propose    func(context.Context, *fsmpb.Command) error
	Logger     hclog.Logger

	LogEntries      prometheus.Gauge   // gets the length of the log
	SnapshotsMissed prometheus.Counter // counts the snapshots that have failed
}

// Compact takes snapshots until ctx is done. A snapshot is taken:
//   - after enough entries, bytes of log, or time (see Thresholds). Each snapshot writes the whole
//     state, so the threshold in bytes is at least three times the size of the last snapshot.
//   - immediately if the disk is full, because truncating the log may free space.
//   - immediately if the newest snapshot was deleted, because followers that are far behind can't catch up
//     without it.
//
// If the node's log or identity file is missing, snapshots are skipped, unless the disk is full. There are two
// reasons. If the data directory was emptied, a lone snapshot in it would keep the node from starting afresh. If the
// directory was only moved away, the new snapshot would not be in the moved directory.
//
// The thresholds for entries and bytes are lowered at random, by up to half, for each snapshot. All nodes apply
// the same entries at the same time, and would otherwise all be busy with a snapshot in the same second.
func (c *Compactor) Compact(ctx context.Context, mb *lifecycle.Member) {
	lastSnapshotAt := time.Now()
	var failures snapshotFailures
	warnedOfTrailingEntries := false
	var lastEntries, lastBytes uint64 // the counters' values at the last snapshot
	jitter := 1 + rand.Float64()      // between 1 and 2; divides the thresholds of the next snapshot
	for ticks := time.Tick(compactCheckEvery); await.Next(ctx, ticks); {
		logEntries := c.measureLog(mb)
		// Both counters only grow: the entries applied, and the bytes written to the log.
		nowEntries, nowBytes := c.Machine.AppliedEntries.Load(), mb.Store.Written()
		entries, bytes := nowEntries-lastEntries, nowBytes-lastBytes // since the last snapshot
		snapshotBytes := c.Machine.LastSnapshotBytes.Load()
		dueByTime := time.Since(lastSnapshotAt) >= c.Thresholds.SnapshotEvery
		dueBySize := float64(entries)*jitter >= float64(c.Thresholds.SnapshotEntries) || float64(bytes)*jitter >= float64(max(c.Thresholds.SnapshotBytes, 3*snapshotBytes))
		diskFull := mb.Store.Full() != nil
		if !diskFull && failures.count == 0 {
			// End the pause that follows a snapshot on a full disk, because there is space again.
			failures.next = time.Time{}
		}
		missingFiles, snapshotDeleted := mb.Store.Missing()
		if len(missingFiles) > 0 && !diskFull {
			continue
		}
		wanted := snapshotDeleted || entries > 0 && (dueBySize || dueByTime || diskFull)
		if !wanted || time.Now().Before(failures.next) {
			continue
		}
		if snapshotDeleted {
			c.prepareReplacement(ctx)
		}
		meanEntrySize := bytes / max(entries, 1)
		// Before the first snapshot, bytes also counts the log that existed at the start, so count its entries too.
		if lastEntries == 0 {
			meanEntrySize = bytes / max(entries, logEntries, 1)
		}
		keep := entriesToKeep(c.Thresholds.TrailingEntries, max(c.Thresholds.TrailingBytes, snapshotBytes), meanEntrySize)
		if diskFull {
			keep = MinTrailingEntries
		}
		// Warn once if the operator has set --trailing-entries, and this snapshot drops entries that the flag would
		// keep.
		if !warnedOfTrailingEntries && c.Thresholds.TrailingEntries != DefaultThresholds().TrailingEntries && keep < min(logEntries, c.Thresholds.TrailingEntries) {
			warnedOfTrailingEntries = true
			c.Logger.Warn("keeping fewer entries than --trailing-entries, to limit the size of the log", "asked", c.Thresholds.TrailingEntries, "using", keep)
		}
		// The election backoff also changes Raft's settings. Going through it keeps the two from undoing each other.
		if err := mb.Backoff.Reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = keep }); err != nil {
			c.Logger.Error("setting how much log is kept failed", "error", err)
		}
		began := time.Now()
		// "Nothing new to snapshot" counts as a failure only if a deleted snapshot has to be replaced.
		if err := mb.Raft.Snapshot().Error(); err != nil && (snapshotDeleted || !errors.Is(err, raft.ErrNothingNewToSnapshot)) {
			if ctx.Err() == nil && !errors.Is(err, raft.ErrRaftShutdown) { // Raft is shut down on a node that was removed
				c.SnapshotsMissed.Inc()
				failures.note(time.Now(), c.Logger, err, entries)
			}
			continue // retry after the backoff
		}
		failures = failures.reset(c.Logger)
		if diskFull { // if this snapshot freed no space, another one right away would not either
			failures.next = began.Add(snapshotRetryMax)
		}
		lastSnapshotAt = began
		lastEntries, lastBytes = nowEntries, nowBytes
		jitter = 1 + rand.Float64()
		c.Logger.Debug("took a snapshot", "entries", entries, "bytes", bytes, "took", time.Since(began))
	}
}

// prepareReplacement tries to commit a Tick, so that the deleted snapshot can be replaced. Raft takes a snapshot
// only if a command was applied since the node's start and since the last change of members. In an idle cluster,
// that might never happen.
func (c *Compactor) prepareReplacement(ctx context.Context) {
	c.Logger.Warn("the newest snapshot was deleted: taking another (a truncated one counts as deleted)")
	_ = c.Propose(ctx, c.Machine.Tick()) // fails on a follower, whose snapshot may work without it
}

// entriesToKeep returns how many entries the log keeps after a snapshot: as many as both limits allow, but at least
// MinTrailingEntries.
func entriesToKeep(maxEntries, maxBytes, meanEntrySize uint64) uint64 {
	return max(MinTrailingEntries, min(maxEntries, maxBytes/max(meanEntrySize, 1)))
}

// stoppableSnapshots wraps Raft's snapshot store, so that a snapshot that is being written is cancelled when the
// node stops. Writing the rest of it could take minutes.
type stoppableSnapshots struct {
	raft.SnapshotStore
	stopped context.Context // done when the node stops
}

// Stoppable returns a snapshot store whose writes fail once stopped is done.
func Stoppable(stopped context.Context, store raft.SnapshotStore) raft.SnapshotStore {
	return stoppableSnapshots{store, stopped}
}

func (s stoppableSnapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, cIndex, trans)
	if err != nil {
		return nil, err
	}
	return stoppableSink{sink, s.stopped}, nil
}

type stoppableSink struct {
	raft.SnapshotSink
	stopped context.Context
}

// Write fails once the node stops, which makes the caller cancel the snapshot.
func (k stoppableSink) Write(b []byte) (int, error) {
	if k.stopped.Err() != nil {
		return 0, lifecycle.ErrShuttingDown
	}
	return k.SnapshotSink.Write(b)
}

const (
	// The backoff after a failed snapshot doubles from snapshotRetry to snapshotRetryMax, because each attempt
	// writes the whole state to a disk that may be full.
	snapshotRetry    = 5 * time.Second
	snapshotRetryMax = time.Minute
	// snapshotFailureReminder is how often the log repeats that snapshots are failing.
	snapshotFailureReminder = 10 * time.Minute
)

// snapshotFailures tracks the failed attempts since the last successful snapshot.
type snapshotFailures struct {
	count        int
	next, logged time.Time     // the earliest time of the next attempt, and when a failure was last logged
	wait         time.Duration // the current backoff
}

// note records a failed attempt, and doubles the backoff. It logs the first failure, and then one every ten
// minutes, because without snapshots the log grows for ever.
func (m *snapshotFailures) note(now time.Time, log hclog.Logger, err error, entries uint64) {
	m.count++
	m.wait = min(max(2*m.wait, snapshotRetry), snapshotRetryMax)
	m.next = now.Add(m.wait)
	if m.count == 1 || now.Sub(m.logged) >= snapshotFailureReminder {
		m.logged = now
		log.Error("taking a snapshot failed, so the log grows", "error", err, "failures", m.count, "entries_since_the_last", entries)
	}
}

// reset is called after a successful snapshot. It logs the end of any failures, and returns the zero value.
func (m *snapshotFailures) reset(log hclog.Logger) snapshotFailures {
	if m.count > 0 {
		log.Info("snapshots work again", "failures", m.count)
	}
	return snapshotFailures{}
}

// measureLog returns how many entries the log has, and updates the metric for that.
func (c *Compactor) measureLog(mb *lifecycle.Member) (entries uint64) {
	first, err := mb.Store.FirstIndex()
	last, err2 := mb.Store.LastIndex()
	if err != nil || err2 != nil || first == 0 {
		return 0
	}
	c.LogEntries.Set(float64(last - first + 1))
	return last - first + 1
}

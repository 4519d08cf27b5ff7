package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/machine"
)

// compactCheckEvery is how often the node checks whether a snapshot is due.
const compactCheckEvery = 5 * time.Second

// MinTrailingEntries are the entries kept behind a snapshot however large they are, so
// that a follower a moment behind does not need the snapshot. It replaces a smaller Config.TrailingEntries.
const MinTrailingEntries = 256

// compactor keeps the log short.
type compactor struct {
	cfg     *Config
	machine *machine.Machine
	metrics *metrics
	propose proposeFunc
}

// compact takes a snapshot, after which Raft cuts the log. It does so after a number of entries, an
// amount of log, or a time. Each snapshot writes the whole state, so the amount is at least three times
// the last snapshot. On a full disk it does so at once, since that may make room.
// It also replaces a deleted snapshot at once: without that, no follower that is far behind can catch up.
//
// While the node's log or identity is gone, it takes one only to make room. A lone snapshot would keep the
// node from starting empty, and would be missing in a directory that was only moved away.
//
// Each snapshot comes at random after half to all of that. The nodes apply the same entries at the
// same time, and would otherwise all be busy with a snapshot in the same second.
func (c *compactor) compact(ctx context.Context, mb *member) {
	lastSnapshotAt := time.Now()
	var missed missedSnapshots
	warned := false
	var lastEntries, lastBytes uint64 // as of the last snapshot
	jitter := 1 + rand.Float64()      // between 1 and 2; divides the thresholds of the next snapshot
	for ticks := time.Tick(compactCheckEvery); await.Next(ctx, ticks); {
		logEntries := c.measureLog(mb)
		nowEntries, nowBytes := c.machine.Entries.Load(), mb.store.Written()
		entries, bytes := nowEntries-lastEntries, nowBytes-lastBytes
		snapshotSize := c.machine.LastSnapshot.Load() // in bytes
		dueByTime := time.Since(lastSnapshotAt) >= c.cfg.SnapshotEvery
		dueBySize := float64(entries)*jitter >= float64(c.cfg.SnapshotEntries) || float64(bytes)*jitter >= float64(max(c.cfg.SnapshotBytes, 3*snapshotSize))
		diskFull := mb.store.Full() != nil
		if !diskFull && missed.count == 0 {
			missed.next = time.Time{} // the pause after a snapshot on a full disk
		}
		missingFiles, snapshotDeleted := mb.store.Missing()
		if len(missingFiles) > 0 && !diskFull {
			continue
		}
		wanted := snapshotDeleted || entries > 0 && (dueBySize || dueByTime || diskFull)
		if !wanted || time.Now().Before(missed.next) {
			continue
		}
		if snapshotDeleted {
			c.prepareReplacement(ctx)
		}
		meanEntrySize := bytes / max(entries, 1)
		if lastEntries == 0 { // bytes has all of the log that there was when the node started
			meanEntrySize = bytes / max(entries, logEntries, 1)
		}
		keep := trailing(c.cfg.TrailingEntries, max(c.cfg.TrailingBytes, snapshotSize), meanEntrySize)
		if diskFull {
			keep = MinTrailingEntries
		}
		// Warn once if the operator has set --trailing-entries, and this snapshot drops entries that the flag would
		// keep.
		if !warned && c.cfg.TrailingEntries != DefaultConfig().TrailingEntries && keep < min(logEntries, c.cfg.TrailingEntries) {
			warned = true
			c.cfg.Logger.Warn("keeping fewer entries than --trailing-entries, to limit the size of the log", "asked", c.cfg.TrailingEntries, "using", keep)
		}
		if err := mb.backoff.Reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = keep }); err != nil {
			c.cfg.Logger.Error("setting how much log is kept failed", "error", err)
		}
		began := time.Now()
		// "Nothing new to snapshot" counts as a failure only if a deleted snapshot has to be replaced.
		if err := mb.raft.Snapshot().Error(); err != nil && (snapshotDeleted || !errors.Is(err, raft.ErrNothingNewToSnapshot)) {
			if ctx.Err() == nil && !errors.Is(err, raft.ErrRaftShutdown) { // it was removed
				c.metrics.snapshotsMissed.Inc()
				missed.note(time.Now(), c.cfg.Logger, err, entries)
			}
			continue // and try again
		}
		missed = missed.reset(c.cfg.Logger)
		if diskFull { // if this snapshot freed no space, another one right away would not either
			missed.next = began.Add(snapshotRetryMax)
		}
		lastSnapshotAt, lastEntries, lastBytes, jitter = began, nowEntries, nowBytes, 1+rand.Float64()
		c.cfg.Logger.Debug("took a snapshot", "entries", entries, "bytes", bytes, "took", time.Since(began))
	}
}

// prepareReplacement has a leader commit a command. Raft takes no snapshot unless one has followed the
// node's start and the last change of the members, and an idle cluster may never have one.
func (c *compactor) prepareReplacement(ctx context.Context) {
	c.cfg.Logger.Warn("the newest snapshot was deleted: taking another (a truncated one counts as deleted)")
	_, _ = c.propose(ctx, time.Now(), c.machine.Tick()) // a follower can't, and its snapshot may not need it
}

// trailing returns how many entries the log keeps after a snapshot: as many as both limits allow, but at least
// MinTrailingEntries.
func trailing(maxEntries, maxBytes, meanEntrySize uint64) uint64 {
	return max(MinTrailingEntries, min(maxEntries, maxBytes/max(meanEntrySize, 1)))
}

// stoppableSnapshots is Raft's store of snapshots for a node that may be stopped: one
// that is being written then is cancelled, since writing the rest of it can take minutes.
type stoppableSnapshots struct {
	raft.SnapshotStore
	stopped context.Context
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

// Write fails once the node stops, and whoever writes cancels the snapshot.
func (k stoppableSink) Write(b []byte) (int, error) {
	if k.stopped.Err() != nil {
		return 0, ErrShuttingDown
	}
	return k.SnapshotSink.Write(b)
}

const (
	// A snapshot that failed is tried again, each time after twice as long: each
	// try writes the whole state, onto a disk that may be full.
	snapshotRetry    = 5 * time.Second
	snapshotRetryMax = time.Minute
	// snapshotFailureReminder is how often the log repeats that snapshots are failing.
	snapshotFailureReminder = 10 * time.Minute
)

// missedSnapshots are the tries since the last snapshot that was taken.
type missedSnapshots struct {
	count        int
	next, logged time.Time // the earliest time of the next attempt, and when a failure was last logged
	wait         time.Duration
}

// note takes a failure. It is said at the first, and then every ten minutes:
// without snapshots the log grows for ever.
func (m *missedSnapshots) note(now time.Time, log hclog.Logger, err error, entries uint64) {
	m.count++
	m.wait = min(max(2*m.wait, snapshotRetry), snapshotRetryMax)
	m.next = now.Add(m.wait)
	if m.count == 1 || now.Sub(m.logged) >= snapshotFailureReminder {
		m.logged = now
		log.Error("taking a snapshot failed, so the log grows", "error", err, "failures", m.count, "entries_since_the_last", entries)
	}
}

// reset is called after a successful snapshot. It logs the end of any failures, and returns the zero value.
func (m *missedSnapshots) reset(log hclog.Logger) missedSnapshots {
	if m.count > 0 {
		log.Info("snapshots work again", "failures", m.count)
	}
	return missedSnapshots{}
}

// measureLog returns how many entries the log has, and updates the metric for that.
func (c *compactor) measureLog(mb *member) (entries uint64) {
	first, err := mb.store.FirstIndex()
	last, err2 := mb.store.LastIndex()
	if err != nil || err2 != nil || first == 0 {
		return 0
	}
	c.metrics.logEntries.Set(float64(last - first + 1))
	return last - first + 1
}

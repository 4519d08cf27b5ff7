package storage

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// watchedStore wraps Raft's stores, and records when each write began, so that the watchdog (see watch) can exit
// the process if a write hangs. A leader whose write hangs keeps sending heartbeats, so no other node would take
// over. Abandoning the write is unsafe, because it may still reach the disk later. So the only safe reaction is to
// exit, after which the other nodes elect a new leader.
type watchedStore struct {
	raft.LogStore
	raft.StableStore

	started time.Time // the origin of the times in the timers below
	// There is one timer for each kind of write, because they can overlap: appends and votes come from Raft's main
	// goroutine, appends also from AsyncLog's background writes, and compaction from Raft's snapshot goroutine.
	append, compact, stable writeTimer

	flushes flushMeter // measures how long appends take, to detect a slow disk

	endDeleted  atomic.Bool                  // the end of the log was deleted, and no append has succeeded since
	failAndExit func(what string, err error) // may be nil
}

// writeTimer holds when the write in progress began, in nanoseconds after watchedStore.started, or 0 if no write is
// in progress. A large write gets extra time (timeToWrite): its recorded start is that much later than the real one,
// and so may lie in the future.
type writeTimer struct{ since atomic.Int64 }

// minDiskBytesPerSecond is the lowest throughput that a disk must have.
const minDiskBytesPerSecond = 4 << 20

// timeToWrite returns the extra time that a write is allowed because of its size.
func timeToWrite(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / minDiskBytesPerSecond
}

func watchStore(logs raft.LogStore, stable raft.StableStore) *watchedStore {
	// started lies in the past, so that no write begins at time 0, which means "no write".
	return &watchedStore{LogStore: logs, StableStore: stable, started: time.Now().Add(-time.Second)}
}

// timed calls write, which writes the given number of bytes, while timer shows it as in progress.
func (s *watchedStore) timed(timer *writeTimer, bytes int, write func() error) error {
	timer.since.Store(int64(time.Since(s.started) + timeToWrite(bytes)))
	defer timer.since.Store(0)
	return write()
}

func (s *watchedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *watchedStore) StoreLogs(logs []*raft.Log) error {
	bytes := 0
	for _, l := range logs {
		bytes += len(l.Data)
	}
	write := func() error { return s.LogStore.StoreLogs(logs) }
	// The write is timed twice: by s.timed for the watchdog, and by s.flushes to detect a slow disk.
	return s.exitIfReplacementFailed(s.timed(&s.append, bytes, func() error { return s.flushes.measure(bytes, write) }))
}

// exitIfReplacementFailed takes the result of an append, and returns it unchanged.
//
// When a follower's entries conflict with its leader's, Raft deletes the end of the log, and then appends the
// leader's entries. If that append fails, Raft continues as if the log still had the deleted entries. So
// exitIfReplacementFailed exits the process in that case.
func (s *watchedStore) exitIfReplacementFailed(err error) error {
	if err == nil {
		s.endDeleted.Store(false)
	} else if s.endDeleted.Load() && s.failAndExit != nil {
		s.failAndExit("the end of the log was deleted, and what replaces it cannot be written", err)
	}
	return err
}

func (s *watchedStore) DeleteRange(first, last uint64) error {
	newest, err := s.LogStore.LastIndex()
	if err != nil {
		return err
	}
	err = s.timed(&s.compact, 0, func() error { return s.LogStore.DeleteRange(first, last) })
	if err == nil && last >= newest {
		s.endDeleted.Store(true)
	}
	return err
}

// noteProgress restarts the timers of a running append or compaction. The journal calls it after each step of a
// longer operation, because a disk that makes progress is not hung.
func (s *watchedStore) noteProgress() {
	now := int64(time.Since(s.started))
	for _, timer := range []*writeTimer{&s.append, &s.compact} {
		// Skip a timer that is idle, or whose start still lies in the future.
		if since := timer.since.Load(); since != 0 && since < now {
			timer.since.CompareAndSwap(since, now)
		}
	}
}

func (s *watchedStore) Set(key, value []byte) error {
	return s.timed(&s.stable, 0, func() error { return s.StableStore.Set(key, value) })
}

func (s *watchedStore) SetUint64(key []byte, value uint64) error {
	return s.timed(&s.stable, 0, func() error { return s.StableStore.SetUint64(key, value) })
}

// checksPerBound is how many times the watchdog checks the timers within the time limit of a write.
const checksPerBound = 10

// watch is the watchdog. It runs until ctx is done, and calls exit if a write hangs.
//
// A write hangs if it has taken longer than bound, and the watchdog has also seen it in more than checksPerBound
// checks. The second condition protects a process that was suspended during a write. No checks ran meanwhile, so the
// write gets time to finish after the process resumes.
func (s *watchedStore) watch(ctx context.Context, bound time.Duration, exit func(why string)) {
	var seen sightings
	for ticks := time.Tick(bound / checksPerBound); await.Next(ctx, ticks); {
		if s.stalled(&seen, int64(time.Since(s.started)), bound) {
			exit(fmt.Sprintf("a write to the log has taken longer than %s: the disk is stalled", bound))
			return
		}
	}
}

// sightings is the watchdog's memory between checks. It has one item for each timer: append, compact and stable.
type sightings [3]struct {
	since int64 // the timer's value at the last check, which identifies the write
	times int   // how many checks in a row have seen that value
}

// stalled performs one check: it updates seen, and reports whether a write has hung. now is in nanoseconds after
// s.started.
func (s *watchedStore) stalled(seen *sightings, now int64, bound time.Duration) bool {
	for i, timer := range [...]*writeTimer{&s.append, &s.compact, &s.stable} {
		since := timer.since.Load()
		if seen[i].since != since {
			seen[i].since, seen[i].times = since, 0
		}
		seen[i].times++
		if since != 0 && time.Duration(now-since) > bound && seen[i].times > checksPerBound {
			return true
		}
	}
	return false
}

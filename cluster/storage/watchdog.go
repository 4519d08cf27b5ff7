package storage

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// watchedStore times the writes of a store. A leader whose write to the log hangs goes on sending
// heartbeats, so nobody would take over. And a write that was given up may still reach the disk
// later. So the only safe answer is to end the process: the others elect a leader.
type watchedStore struct {
	raft.LogStore
	raft.StableStore

	started time.Time // what the slots count from
	// There is one timer for each kind of write, because they can overlap: appends and votes come from Raft's main
	// goroutine, appends also from AsyncLog's background writes, and compaction from Raft's snapshot goroutine.
	append, compact, stable writeTimer

	flushes flushMeter

	cut  atomic.Bool                  // the log's end was deleted, and nothing stored since
	fail func(what string, err error) // ends the process; nil: nobody does
}

// writeTimer holds when the write in progress began, in nanoseconds after watchedStore.started, or 0 if no write is
// in progress. A large write gets extra time (timeToWrite): its recorded start is that much later than the real one,
// and so may lie in the future.
type writeTimer struct{ since atomic.Int64 }

// slowestDisk is how many bytes per second a disk must take. A large write is given the time
// that it takes at this rate, beside the bound for small ones.
const slowestDisk = 4 << 20

func timeToWrite(bytes int) time.Duration { return time.Duration(bytes) * time.Second / slowestDisk }

func watchStore(logs raft.LogStore, stable raft.StableStore) *watchedStore {
	// A little in the past, so that no write begins at 0.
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
	return s.checkReplaced(s.timed(&s.append, bytes, func() error { return s.flushes.time(bytes, write) }))
}

// checkReplaced ends the process if the end of the log was deleted and what replaces it cannot be
// stored. Raft would go on as if the log still had the deleted entries.
func (s *watchedStore) checkReplaced(err error) error {
	if err == nil {
		s.cut.Store(false)
	} else if s.cut.Load() && s.fail != nil {
		s.fail("the end of the log was deleted, and what replaces it cannot be written", err)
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
		s.cut.Store(true)
	}
	return err
}

// noteProgress says that the disk has done a part of what a write in progress waits for. The
// write's time begins anew.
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

// watch calls exit once a write has taken longer than bound. It must have seen the write for as
// long: a process that was stopped during a write, and goes on, gets time to finish it.
func (s *watchedStore) watch(ctx context.Context, bound time.Duration, exit func(why string)) {
	var seen sightings
	for ticks := time.Tick(bound / checksPerBound); await.Next(ctx, ticks); { // Next waits for a tick; false if ctx is done
		if s.stalled(&seen, int64(time.Since(s.started)), bound) {
			exit(fmt.Sprintf("a write to the log has taken longer than %s: the disk is stalled", bound))
			return
		}
	}
}

// sightings are the writes in progress, and how often the watchdog has seen each.
type sightings [3]struct {
	since int64
	times int
}

// stalled looks at the writes in progress once.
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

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
	// One slot for each writer that Raft has: appends and votes come from its
	// main goroutine, compaction from the snapshot goroutine.
	append, compact, stable slot

	flushes flushMeter

	cut  atomic.Bool                  // the log's end was deleted, and nothing stored since
	fail func(what string, err error) // ends the process; nil: nobody does
}

// slot holds when the write in progress began, in nanoseconds after the store was opened; 0: there
// is none. A large write counts as begun later, by the time that its size allows.
type slot struct{ since atomic.Int64 }

// slowestDisk is how many bytes per second a disk must take. A large write is given the time
// that it takes at this rate, beside the bound for small ones.
const slowestDisk = 4 << 20

func timeToWrite(bytes int) time.Duration { return time.Duration(bytes) * time.Second / slowestDisk }

func watchStore(logs raft.LogStore, stable raft.StableStore) *watchedStore {
	// A little in the past, so that no write begins at 0.
	return &watchedStore{LogStore: logs, StableStore: stable, started: time.Now().Add(-time.Second)}
}

func (s *watchedStore) timed(sl *slot, bytes int, write func() error) error {
	sl.since.Store(int64(time.Since(s.started) + timeToWrite(bytes)))
	defer sl.since.Store(0)
	return write()
}

func (s *watchedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *watchedStore) StoreLogs(ls []*raft.Log) error {
	bytes := 0
	for _, l := range ls {
		bytes += len(l.Data)
	}
	write := func() error { return s.LogStore.StoreLogs(ls) }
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
	for _, sl := range []*slot{&s.append, &s.compact} {
		if since := sl.since.Load(); since != 0 && since < now {
			sl.since.CompareAndSwap(since, now)
		}
	}
}

func (s *watchedStore) Set(key, value []byte) error {
	return s.timed(&s.stable, 0, func() error { return s.StableStore.Set(key, value) })
}

func (s *watchedStore) SetUint64(key []byte, value uint64) error {
	return s.timed(&s.stable, 0, func() error { return s.StableStore.SetUint64(key, value) })
}

// looks is how often the watchdog looks in the bound of a write.
const looks = 10

// watch calls exit once a write has taken longer than bound. It must have seen the write for as
// long: a process that was stopped during a write, and goes on, gets time to finish it.
func (s *watchedStore) watch(ctx context.Context, bound time.Duration, exit func(why string)) {
	var seen sightings
	for ticks := time.Tick(bound / looks); await.Next(ctx, ticks); {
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
	for i, sl := range [...]*slot{&s.append, &s.compact, &s.stable} {
		since := sl.since.Load()
		if seen[i].since != since {
			seen[i].since, seen[i].times = since, 0
		}
		seen[i].times++
		if since != 0 && time.Duration(now-since) > bound && seen[i].times > looks {
			return true
		}
	}
	return false
}

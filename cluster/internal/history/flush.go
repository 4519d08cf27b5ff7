package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/await"
	"fencepost/internal/noroom"
)

const (
	flushEvery = time.Second
	// syncTimeout is how long a Raft snapshot, or a node that stops, waits for the history to become durable.
	syncTimeout    = 3 * time.Second
	checkpointFile = "checkpoint.v1"
)

var errNoRoom = errors.New("the disk is nearly full, and the log comes first")

// A checkpoint says what is durable. Files are flushed only for one, which comes before each snapshot:
// after a crash, the replay of the log brings everything since.
type checkpoint struct {
	Seen     uint64           `json:"seen"`
	SeenMS   int64            `json:"seen_ms"`
	Through  [allFiles]uint64 `json:"through"`
	Missed   []Gap            `json:"missed"`
	Restores []restore        `json:"restores"`
}

// Open continues the history that is in the directory, or discards it if the node has no log yet.
// It returns the function that writes it until ctx ends.
func (s *Store) Open(discard bool) (run func(ctx context.Context)) {
	if s.share == 0 {
		return func(context.Context) {}
	}
	if discard {
		if err := os.RemoveAll(s.dir); err != nil {
			s.log.Error("no history is kept: that of an earlier cluster can't be removed", "error", err)
			return func(context.Context) {}
		}
	}
	var c checkpoint
	data, err := os.ReadFile(filepath.Join(s.dir, checkpointFile))
	if err == nil {
		err = c.decode(data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("the history has a gap up to the last snapshot", "error", err)
	}
	for i := range s.files {
		f := &s.files[i]
		f.path, f.through = filepath.Join(s.dir, fmt.Sprintf("%02d.v1", i)), c.Through[i]
		if info, err := os.Stat(f.path); err == nil {
			f.size = info.Size()
			s.Bytes.Add(f.size)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = true
	s.seen = c.Seen
	s.seenMS = c.SeenMS
	s.restores = c.Restores
	// Up to version 0.3.0, a restore stored a gap through entry 1. That entry is Raft's own, so nothing is missing.
	s.missed = slices.DeleteFunc(c.Missed, func(g Gap) bool { return g.Through <= 1 })
	return s.run
}

func (c *checkpoint) decode(data []byte) error {
	text, _, whole := unpack(data)
	if !whole {
		return errors.New(checkpointFile + " is damaged")
	}
	return json.Unmarshal(text, c)
}

// run returns soon after ctx has ended, even if the disk hangs.
func (s *Store) run(ctx context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.keepWriting(ctx)
	}()
	<-ctx.Done()
	select {
	case <-done:
	case <-time.After(syncTimeout):
	}
}

func (s *Store) keepWriting(ctx context.Context) {
	ticks, failing := time.Tick(flushEvery), false
	for last := false; !last; {
		var synced chan struct{}
		full := s.full
		if failing {
			full = nil
		}
		select {
		case <-ticks:
		case <-full:
		case synced = <-s.syncs:
		case <-ctx.Done():
			last = true
		}
		err := s.flush(ctx, last || synced != nil)
		if synced != nil {
			close(synced)
		}
		if err != nil && !failing {
			s.log.Warn("the history can't be written, and will have a gap if that lasts", "error", noroom.Explain(err))
		}
		failing = err != nil
	}
}

// Sync waits until what was recorded is durable, or that has failed or taken too long.
func (s *Store) Sync() {
	s.mu.Lock()
	open := s.open
	s.mu.Unlock()
	if !open {
		return
	}
	synced, timeout := make(chan struct{}), time.After(syncTimeout)
	select {
	case s.syncs <- synced:
	case <-timeout:
		return
	}
	select {
	case <-synced:
	case <-timeout:
	}
}

// flush writes the buffers, and then a checkpoint if asked. What can't be written stays in its buffer.
func (s *Store) flush(ctx context.Context, durably bool) (err error) {
	s.mu.Lock()
	c := checkpoint{Seen: s.seen, SeenMS: s.seenMS, Missed: slices.Clone(s.missed), Restores: slices.Clone(s.restores)}
	s.mu.Unlock()
	var bytes int64
	for i := range s.files {
		began := time.Now()
		s.filesLock <- struct{}{} // a semaphore that guards the files against queries
		f := &s.files[i]
		rewritten, fileErr := s.flushFile(i)
		if fileErr == nil && durably {
			fileErr = f.sync()
		}
		c.Through[i], bytes = f.through, bytes+f.size
		<-s.filesLock
		if err == nil {
			err = fileErr
		}
		if rewritten && !durably { // files fill up at about the same time, and commits need the processor too
			await.Sleep(ctx, min(time.Since(began), flushEvery/10))
		}
	}
	s.Bytes.Store(bytes)
	if err != nil || !durably || c.Seen == 0 {
		return err
	}
	text, err := json.Marshal(c)
	if err = errors.Join(err, s.makeDir()); err != nil {
		return err
	}
	return datadir.ReplaceFile(filepath.Join(s.dir, checkpointFile), block(c.Seen, text))
}

// makeDir doesn't make the data directory again, if somebody has removed that.
func (s *Store) makeDir() error {
	if err := os.Mkdir(s.dir, 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func (s *Store) flushFile(i int) (rewritten bool, err error) {
	s.mu.Lock()
	records, through := s.buffers[i], s.seen
	s.mu.Unlock()
	if len(records) == 0 && s.files[i].size <= s.share && !s.files[i].lost { // a marker gives the gap an end
		return false, nil
	}
	if !s.hasRoom() {
		return false, errNoRoom
	}
	if err := s.makeDir(); err != nil {
		return false, err
	}
	if rewritten, err = s.files[i].write(records, through, s.share); err != nil {
		return rewritten, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffers[i] = append([]byte(nil), s.buffers[i][len(records):]...)
	s.buffered -= len(records)
	return rewritten, nil
}

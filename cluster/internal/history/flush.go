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

// This file has the goroutine that writes the Store's buffers to its files. Each file has one buffer, with the encoded
// records that are not yet written. Here, to "flush" is to write the buffers out, and to "sync" is to make the files
// durable.

const (
	flushEvery = time.Second
	// syncTimeout is how long a Raft snapshot, or a node that stops, waits for the history to become durable.
	syncTimeout    = 3 * time.Second
	checkpointFile = "checkpoint.v1"
)

var errNoRoom = errors.New("the disk is nearly full, and the log comes first")

// A checkpoint is stored in checkpointFile, and records how much of the history is durable. The files are synced only
// for a checkpoint, which is written before each Raft snapshot and when the node stops. That is enough: after a crash,
// the replay of the Raft log records everything since the snapshot again.
type checkpoint struct {
	Seen     uint64           `json:"seen"`     // the last entry that was recorded, or is in a gap
	SeenMS   int64            `json:"seen_ms"`  // the time of that entry
	Through  [allFiles]uint64 `json:"through"`  // for each file, the log index up to which it is complete
	Missed   []Gap            `json:"missed"`   // the gaps that affect all files
	Restores []restore        `json:"restores"` // the latest entries that restored a backup
}

// Open continues the history that is in the directory. If discard is set, as for a node that has no Raft log yet, it
// deletes that history first. It returns a function that the caller must run, which writes the history until ctx is done.
func (s *Store) Open(discard bool) (run func(ctx context.Context)) {
	if s.fileBudget == 0 {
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

// decode reads a checkpoint file. It has the checksummed block format of the other files, with JSON in place of
// records.
func (c *checkpoint) decode(data []byte) error {
	text, _, intact := unpack(data)
	if !intact {
		return errors.New(checkpointFile + " is damaged")
	}
	return json.Unmarshal(text, c)
}

// run writes the history until ctx is done. It then waits for the last checkpoint, but returns even if the disk hangs.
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

// keepWriting flushes every flushEvery, and when the buffers are full. For each call of Sync, and a last time when ctx
// is done, it also writes a checkpoint.
func (s *Store) keepWriting(ctx context.Context) {
	ticks, failing := time.Tick(flushEvery), false
	for last := false; !last; {
		var synced chan struct{}
		full := s.buffersFull
		if failing {
			full = nil // while writing fails, full buffers trigger no early flush
		}
		select {
		case <-ticks:
		case <-full:
		case synced = <-s.syncs: // a call of Sync, which waits until synced is closed
		case <-ctx.Done():
			last = true
		}
		durably := last || synced != nil
		err := s.flush(ctx, durably)
		if synced != nil {
			close(synced)
		}
		if err != nil && !failing {
			s.log.Warn("the history can't be written, and will have a gap if that lasts", "error", noroom.Explain(err))
		}
		failing = err != nil
	}
}

// Sync waits until everything recorded so far is durable, or until that has failed or syncTimeout has passed.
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

// flush writes the buffers to their files. If durably is set, it also syncs the files and writes a checkpoint. Records
// that can't be written stay in their buffer.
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
		c.Through[i] = f.through
		bytes += f.size
		<-s.filesLock
		if err == nil {
			err = fileErr
		}
		// If the file was rewritten to drop old records, pause for as long as that took, up to a limit. All files fill
		// up at about the same time, and commits need the processor too.
		if rewritten && !durably {
			await.Sleep(ctx, min(time.Since(began), flushEvery/10))
		}
	}
	s.Bytes.Store(bytes)
	if err != nil || !durably || c.Seen == 0 { // Seen is 0 if no entry has been recorded yet
		return err
	}
	text, err := json.Marshal(c)
	if err = errors.Join(err, s.makeDir()); err != nil {
		return err
	}
	return datadir.ReplaceFile(filepath.Join(s.dir, checkpointFile), block(c.Seen, text))
}

// makeDir creates the history's directory, but not its parent. So it fails if the data directory was deleted.
func (s *Store) makeDir() error {
	if err := os.Mkdir(s.dir, 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// flushFile writes buffer i to file i, and reports whether the file had to be rewritten. The caller holds filesLock.
func (s *Store) flushFile(i int) (rewritten bool, err error) {
	s.mu.Lock()
	records, through := s.buffers[i], s.seen
	s.mu.Unlock()
	// Lost records need their marker stored, because it fixes where the gap ends.
	needsRewrite := s.files[i].size > s.fileBudget || s.files[i].needsLostMarker
	if len(records) == 0 && !needsRewrite {
		return false, nil
	}
	if !s.hasRoom() {
		return false, errNoRoom
	}
	if err := s.makeDir(); err != nil {
		return false, err
	}
	if rewritten, err = s.files[i].write(records, through, s.fileBudget); err != nil {
		return rewritten, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffers[i] = append([]byte(nil), s.buffers[i][len(records):]...) // keep what was added during the write
	s.buffered -= len(records)
	return rewritten, nil
}

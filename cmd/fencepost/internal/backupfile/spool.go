package backupfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
)

// maxMemorySpool is the size of the largest backup that is kept in memory. It is twice the data that a cluster stores
// by default (the server's --max-data-bytes).
const maxMemorySpool = 4 << 30

// A spool keeps a copy of a backup that can be read only once, such as from a pipe. So the backup can be verified
// first, and then uploaded more than once.
type spool interface {
	io.WriteCloser
	// reader returns the first size bytes.
	reader(size int64) io.Reader
}

// newSpool returns a spool in a temporary file. If none can be created, as in some containers, it uses memory.
func (files Files) newSpool() spool {
	f, err := os.CreateTemp("", "fencepost-restore-")
	if err != nil {
		files.Warn("keeping the backup in memory, because no temporary file can be made (TMPDIR says where): %v", err)
		return &memorySpool{limit: maxMemorySpool}
	}
	// Unlink the file while it is open, so that not even kill -9 leaves the backup's data behind. If that fails, Close
	// removes the file.
	removeOnClose := os.Remove(f.Name()) != nil
	return &fileSpool{File: f, removeOnClose: removeOnClose}
}

// A fileSpool is a spool in a file: a temporary copy, or the backup's own file if that is a regular one.
type fileSpool struct {
	*os.File
	removeOnClose bool // true for a temporary copy that could not be deleted while open, as on Windows
}

func (s *fileSpool) Write(b []byte) (int, error) {
	n, err := s.File.Write(b)
	if err != nil {
		err = fmt.Errorf("make a temporary copy of the backup (TMPDIR says where): %w", err)
	}
	return n, err
}

func (s *fileSpool) reader(size int64) io.Reader { return io.NewSectionReader(s.File, 0, size) }

func (s *fileSpool) Close() error {
	err := s.File.Close()
	if s.removeOnClose {
		os.Remove(s.Name())
	}
	return err
}

// A memorySpool is a spool in memory. It keeps each write as a separate piece, because a single growing buffer would
// need several times the backup's size.
type memorySpool struct {
	pieces      [][]byte
	size, limit int64
}

func (s *memorySpool) Write(b []byte) (int, error) {
	s.size += int64(len(b))
	if s.size > s.limit {
		return 0, fmt.Errorf("the backup is larger than %d MiB, which is too much to keep in memory: set TMPDIR to a directory with room for it", s.limit>>20)
	}
	s.pieces = append(s.pieces, bytes.Clone(b))
	return len(b), nil
}

func (s *memorySpool) reader(size int64) io.Reader {
	readers := make([]io.Reader, len(s.pieces))
	for i, piece := range s.pieces {
		readers[i] = bytes.NewReader(piece)
	}
	return io.LimitReader(io.MultiReader(readers...), size)
}

func (*memorySpool) Close() error { return nil }

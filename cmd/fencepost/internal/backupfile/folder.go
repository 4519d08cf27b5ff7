package backupfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/fsm"
)

// This file implements --keep: it saves backups into a directory under generated names, and deletes the oldest ones.

const (
	// partialPattern names a backup while it is downloaded. The final name depends on the backup's content.
	partialPattern = "fencepost-incoming.*.partial"
	// abandonedAfter is how long a partial file must be unchanged to count as left behind by a killed process.
	abandonedAfter = time.Hour
)

// SaveInto downloads a backup into dir, and returns its path. The file's name contains the cluster's id, the time and
// the index.
func (files Files) SaveInto(ctx context.Context, c *client.Client, dir string) (path string, b *fsm.Backup, err error) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", nil, exit.UsageError(fmt.Errorf("--keep needs a directory that exists, and %q is none", dir))
	}
	removeAbandoned(dir)
	f, err := os.CreateTemp(dir, partialPattern)
	if err != nil {
		return "", nil, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	// download also verifies the backup. The string completes its error: "the backup is incomplete, and is not kept".
	if b, err = files.download(ctx, c, f, "is not kept"); err != nil {
		return "", nil, err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return "", nil, err
	}
	taken := time.UnixMilli(b.Header.TakenUnixMs).UTC().Format("20060102T150405Z")
	path = filepath.Join(dir, fmt.Sprintf("fencepost-%s-%s-%d.backup", clusterInName(b.Header.ClusterId), taken, b.Header.Index))
	if err := os.Rename(f.Name(), path); err != nil {
		return "", nil, err
	}
	// The new name must be durable before Prune deletes an old backup. The two ignored errors come from systems that
	// can't sync directories.
	if err := datadir.SyncPath(dir); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, fs.ErrPermission) {
		return "", nil, err
	}
	return path, b, nil
}

// clusterInName returns a cluster's id for use in a file name. It replaces all characters that could have a meaning
// in a path or a regular expression.
func clusterInName(id string) string {
	return regexp.MustCompile(`[^A-Za-z0-9-]`).ReplaceAllString(id, "_")
}

// removeAbandoned frees disk space by deleting abandoned partial files. It ignores errors, which must not prevent the
// new backup.
func removeAbandoned(dir string) {
	entries, _ := os.ReadDir(dir)
	partial := regexp.MustCompile(`^fencepost-incoming\.\d+\.partial$`)
	for _, entry := range entries {
		if !partial.MatchString(entry.Name()) || !entry.Type().IsRegular() {
			continue
		}
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			os.Remove(filepath.Join(dir, entry.Name()))
		}
	}
}

// Prune deletes the oldest backups in a directory until keep are left, including b, which SaveInto has just saved
// there at path.
//
// It deletes only regular files that SaveInto has named, and only those of b's cluster. If a cluster is lost and a new
// one is set up, the new cluster's backups must not push out those of the lost one. Prune orders backups by index,
// since clocks can be wrong. It leaves backups newer than b alone, so that two concurrent runs can't each delete the
// other's.
func Prune(path string, b *fsm.Backup, keep int) error {
	type saved struct {
		index uint64
		name  string // contains the time, which orders backups with the same index
	}
	byAge := func(a, b saved) int { return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.name, b.name)) }
	dir, newest := filepath.Dir(path), saved{b.Header.Index, filepath.Base(path)}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	ours := regexp.MustCompile(`^fencepost-` + clusterInName(b.Header.ClusterId) + `-\d{8}T\d{6}Z-(\d{1,16})\.backup$`)
	var older []saved
	for _, entry := range entries {
		if m := ours.FindStringSubmatch(entry.Name()); m != nil && entry.Type().IsRegular() {
			index, _ := strconv.ParseUint(m[1], 10, 64) // 16 digits fit
			if s := (saved{index, entry.Name()}); byAge(s, newest) < 0 {
				older = append(older, s)
			}
		}
	}
	slices.SortFunc(older, byAge)
	keepOlder := keep - 1 // b is kept too
	for _, s := range older[:max(0, len(older)-keepOlder)] {
		if e := os.Remove(filepath.Join(dir, s.name)); !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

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

const (
	// A backup is received under this name, since its own depends on its content.
	partialPattern = "fencepost-incoming.*.partial"
	// abandonedAfter is when a partial file that nobody writes to is taken for a killed run's.
	abandonedAfter = time.Hour
)

// SaveInto adds a backup to a directory, and returns its path.
func (e Files) SaveInto(ctx context.Context, c *client.Client, dir string) (path string, b *fsm.Backup, err error) {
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
	if b, err = e.download(ctx, c, f, "is not kept"); err != nil {
		return "", nil, err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return "", nil, err
	}
	taken := time.UnixMilli(b.Header.TakenUnixMs).UTC().Format("20060102T150405Z")
	path = filepath.Join(dir, fmt.Sprintf("fencepost-%s-%s-%d.backup", clusterInName(b), taken, b.Header.Index))
	if err := os.Rename(f.Name(), path); err != nil {
		return "", nil, err
	}
	// The new name must be durable before an old backup goes.
	if err := datadir.SyncPath(dir); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, fs.ErrPermission) { // some systems can't sync directories
		return "", nil, err
	}
	return path, b, nil
}

// clusterInName is the cluster's id, without anything that has a meaning in a path or a regular expression.
func clusterInName(b *fsm.Backup) string {
	return regexp.MustCompile(`[^A-Za-z0-9-]`).ReplaceAllString(b.Header.ClusterId, "_")
}

// removeAbandoned makes room. A file that it can't remove is no reason to go without a backup.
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

// Prune deletes older backups beside b, which SaveInto has just saved at path, until keep are left.
//
// It touches only regular files that SaveInto named, and only this cluster's: a cluster that was
// set up anew must not push out the backups of the lost one. It orders them by index, since clocks
// can be wrong. It leaves newer ones alone, so that two runs at once can't delete each other's.
func Prune(path string, b *fsm.Backup, keep int) error {
	type saved struct {
		index uint64
		name  string // has the time
	}
	byAge := func(a, b saved) int { return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.name, b.name)) }
	dir, newest := filepath.Dir(path), saved{b.Header.Index, filepath.Base(path)}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	ours := regexp.MustCompile(`^fencepost-` + clusterInName(b) + `-\d{8}T\d{6}Z-(\d{1,16})\.backup$`)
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
	for _, s := range older[:max(0, len(older)-(keep-1))] {
		if e := os.Remove(filepath.Join(dir, s.name)); !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

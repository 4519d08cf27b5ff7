package backupfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fencepost/cluster/datadir"
	"fencepost/fsm"
)

// This file keeps a save from overwriting another cluster's backup. After a cluster is lost, its last backup may be the
// only copy of its keys. A nightly job, or a user who types "save" for "restore", would replace that with a backup of
// the new, empty cluster.

// setAsideForeign renames the file at path, and warns of that, if it is a backup of a cluster other than clusterID. The
// new name is the old one, followed by the other cluster's id. If path is a symbolic link, its target is renamed.
// A file that can't be read may be such a backup, too, and gets the suffix "unreadable".
func (files Files) setAsideForeign(path, clusterID string) error {
	target, err := datadir.RegularFile(path)
	if err != nil {
		return err
	}
	other, readErr := clusterOfFile(target)
	if readErr != nil {
		kept, err := renameToUnused(target, target+".unreadable")
		if err != nil {
			return fmt.Errorf("%s may be a backup of another cluster (%w), and renaming it failed: %w", path, readErr, err)
		}
		files.Warn("%s may have been a backup of another cluster (%v): it is kept as %s", path, readErr, kept)
		return nil
	}
	if other == "" || other == clusterID {
		return nil
	}
	kept, err := renameToUnused(target, target+"."+clusterInName(other))
	if err != nil {
		return fmt.Errorf("%s is a backup of another cluster, %s, and renaming it failed: %w", path, other, err)
	}
	files.Warn("%s was a backup of another cluster, %s: it is kept as %s", path, other, kept)
	return nil
}

// clusterOfFile returns the cluster id in the header of the backup at path. It returns "" if the file is missing or
// is no backup, and an error if it can't be read.
func clusterOfFile(path string) (string, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	header, err := fsm.PeekBackup(f)
	if _, readFailed := errors.AsType[*fs.PathError](err); readFailed {
		return "", err
	}
	return header.GetClusterId(), nil
}

// renameToUnused renames a file to name or, if that is taken, to name.2, name.3 and so on. It returns the name that it
// has used.
//
// A rename overwrites its destination, so the name is first reserved by creating an empty file. A hard link would need
// no reservation, but many file systems that hold backups have no hard links.
func renameToUnused(path, name string) (string, error) {
	for n := 1; ; n++ {
		candidate := name
		if n > 1 {
			candidate = fmt.Sprintf("%s.%d", name, n)
		}
		reserved, err := os.OpenFile(candidate, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		reserved.Close()
		if err := os.Rename(path, candidate); err != nil {
			return "", errors.Join(err, os.Remove(candidate))
		}
		return candidate, nil
	}
}

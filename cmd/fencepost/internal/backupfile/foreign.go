package backupfile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fencepost/cluster/datadir"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file keeps a save from destroying the file that it is given. Only a backup of the same cluster is ever replaced.
//
// After a cluster is lost, its last backup may be the only copy of its keys. A nightly job would replace that with a
// backup of the new, empty cluster. A file that is no backup may be a damaged one, or was named by mistake. And a user
// who types "save" for "restore" would replace the backup that has the keys which they want back.

// unreadableSuffix is for a file that can't be read as a backup.
const unreadableSuffix = "unreadable"

// makeWay prepares the replacement of the file at path by a backup of the cluster clusterID. If path is a symbolic
// link, that concerns its target.
//
//   - A backup of that cluster stays, to be replaced. At a terminal, the user must confirm that.
//   - Another cluster's backup is renamed, with that cluster's id as a suffix.
//   - Any other file that is not empty is renamed, too. But at a terminal, one that is no backup is refused.
func (files Files) makeWay(ctx context.Context, path, clusterID string) error {
	target, err := datadir.RegularFile(path)
	if err != nil {
		return err
	}
	old, err := headerOfFile(target)
	_, readFailed := errors.AsType[*fs.PathError](err)
	switch {
	case readFailed:
		return files.setAside(target, unreadableSuffix, fmt.Sprintf("%s may be a backup of another cluster (%v)", path, err))
	case err != nil && files.AtTerminal:
		return fmt.Errorf("%s exists, and is no backup, or a damaged one: name another file, or move that one away", path)
	case err != nil:
		return files.setAside(target, unreadableSuffix, path+" is no backup, or a damaged one")
	case old == nil:
		return nil
	case old.ClusterId != clusterID:
		return files.setAside(target, clusterInName(old.ClusterId), path+" is a backup of another cluster, "+old.ClusterId)
	case files.AtTerminal && files.ConfirmReplacing != nil && !files.ConfirmReplacing(ctx, path, old):
		return fmt.Errorf("the answer was not yes, so %s is unchanged. To bring back its keys, see 'fencepost snapshot restore --help'", path)
	}
	return nil
}

// setAside renames the file at path by adding a suffix, and warns of that. why begins the warning or the error.
func (files Files) setAside(path, suffix, why string) error {
	kept, err := renameToUnused(path, path+"."+suffix)
	if err != nil {
		return fmt.Errorf("%s, and renaming it failed: %w", why, err)
	}
	files.Warn("%s: it is kept as %s", why, kept)
	return nil
}

// headerOfFile returns the header of the backup at path. It returns nil and no error if the file is missing or empty.
// The error is an *fs.PathError if the file can't be read, and any other if it is no backup.
func headerOfFile(path string) (*fsmpb.BackupHeader, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return fsm.PeekBackup(f)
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

package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fencepost/cluster/datadir"
)

// An operator may run a recovery as root, while the node runs as another user. This file sets the owners and
// permissions of the new files, so that the node can still open them.

const rootUID = 0

// nodeUser returns the user and group that the node in dir runs as, in the fields UID and GID.
//
// Normally, that is the owner of node.json, the file with the node's identity. The directory's owner is less
// reliable, because a mounted volume often belongs to root. But if node.json belongs to root and the directory does
// not, root has probably copied the files there, so nodeUser returns the directory's owner.
func nodeUser(dir string) (datadir.Stat, error) {
	file, err := os.Stat(filepath.Join(dir, "node.json"))
	if err != nil {
		return datadir.Stat{}, err
	}
	parent, err := os.Stat(dir)
	if err != nil {
		return datadir.Stat{}, err
	}
	if datadir.StatOf(file).UID == rootUID && datadir.StatOf(parent).UID != rootUID {
		return datadir.StatOf(parent), nil
	}
	return datadir.StatOf(file), nil
}

// giveToOwner hands files over from root to the user of the node in the data directory dir. created is a file or a
// directory tree that this process has created. Only the files in it that belong to root are changed.
func giveToOwner(dir, created string) error {
	user, err := nodeUser(dir)
	if err != nil {
		return err
	}
	if os.Geteuid() != rootUID || user.UID == rootUID {
		return nil
	}
	return filepath.WalkDir(created, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if datadir.StatOf(info).UID != rootUID {
			return nil
		}
		return os.Lchown(path, user.UID, user.GID)
	})
}

// keepAccess sets the access rights of a recovery's new files, which are in the directory draft. Each gets the owner,
// group and mode of the file with the same name in the data directory dir. Files that still belong to root
// afterwards, such as those with no predecessor, go to the node's user.
func keepAccess(dir, draft string) error {
	files, err := os.ReadDir(draft)
	if err != nil {
		return err
	}
	for _, file := range files {
		f, err := os.OpenFile(filepath.Join(draft, file.Name()), os.O_RDONLY|datadir.NoFollow, 0)
		if err != nil {
			return err
		}
		err = datadir.CopyAccess(f, filepath.Join(dir, file.Name()))
		f.Close()
		// Ignore a permission error. It is expected if this process is not root, because only root may change an
		// owner.
		if err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return giveToOwner(dir, draft)
}

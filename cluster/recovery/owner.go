package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fencepost/cluster/datadir"
)

// nodeUser is who the node runs as: the owner of node.json, or of the directory if root
// has copied the files there. The directory alone does not tell: a volume is often root's.
func nodeUser(dir string) (datadir.Stat, error) {
	file, err := os.Stat(filepath.Join(dir, "node.json"))
	if err != nil {
		return datadir.Stat{}, err
	}
	parent, err := os.Stat(dir)
	if err != nil {
		return datadir.Stat{}, err
	}
	if datadir.StatOf(file).UID == 0 && datadir.StatOf(parent).UID != 0 {
		return datadir.StatOf(parent), nil
	}
	return datadir.StatOf(file), nil
}

// giveToOwner hands what root owns in and below made to the node's user.
func giveToOwner(dir, made string) error {
	user, err := nodeUser(dir)
	if err != nil || os.Geteuid() != 0 || user.UID == 0 {
		return err
	}
	return filepath.WalkDir(made, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := d.Info(); err != nil || datadir.StatOf(info).UID != 0 {
			return err
		}
		return os.Lchown(path, user.UID, user.GID)
	})
}

// keepAccess gives each file of the draft the owner, group and mode of the one that it
// replaces, and the rest to the node's user.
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
		if err != nil && !errors.Is(err, fs.ErrPermission) { // only root can give files away
			return err
		}
	}
	return giveToOwner(dir, draft)
}

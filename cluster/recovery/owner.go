package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fencepost/cluster/datadir"
)

// nodeUser is who the node runs as: the owner of node.json, or of the directory if root
// has copied the files there. The directory alone does not tell: a volume is often root's.
func nodeUser(dir string) (*syscall.Stat_t, error) {
	file, err := os.Stat(filepath.Join(dir, "node.json"))
	if err != nil {
		return nil, err
	}
	parent, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if ownerOf(file).Uid == 0 && ownerOf(parent).Uid != 0 {
		return ownerOf(parent), nil
	}
	return ownerOf(file), nil
}

func ownerOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// giveToOwner hands what root owns in and below made to the node's user.
func giveToOwner(dir, made string) error {
	user, err := nodeUser(dir)
	if err != nil || os.Geteuid() != 0 || user.Uid == 0 {
		return err
	}
	return filepath.WalkDir(made, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := d.Info(); err != nil || ownerOf(info).Uid != 0 {
			return err
		}
		return os.Lchown(path, int(user.Uid), int(user.Gid))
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
		f, err := os.OpenFile(filepath.Join(draft, file.Name()), os.O_RDONLY|syscall.O_NOFOLLOW, 0)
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

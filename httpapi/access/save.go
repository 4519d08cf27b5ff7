package access

import (
	"errors"
	"fmt"
	"os"

	"fencepost/cluster/datadir"
)

// Save replaces a policy file atomically. Its owner, group, mode and comments stay, and so
// do symbolic links to it. A new file is readable for its owner alone.
func Save(path string, p *Policy) error {
	if err := p.validate(); err != nil {
		return err
	}
	f, err := datadir.NewReplacement(path)
	if err != nil {
		return err
	}
	defer f.Discard()
	if err := f.KeepAccess(); err != nil {
		return fmt.Errorf("%w; nothing was changed: run the command as root", err)
	}
	if info, err := f.Stat(); err == nil && info.Mode().Perm()&0o027 != 0 { // Load would refuse it
		if err := f.Chmod(0o600); err != nil {
			return err
		}
	}
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	text, err := rewrite(string(old), p)
	if err != nil {
		return err
	}
	if _, err := f.WriteString(text); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return f.Commit()
}

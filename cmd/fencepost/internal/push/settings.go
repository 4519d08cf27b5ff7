package push

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// A Check says why a node could not start with the folder in dir.
type Check func(dir string, locate Locate) error

// A Locate returns the path of a local copy of a file that a node would read after the push. name is
// absolute, or relative to the node's folder. The copy does not exist if only the machine has the
// file, and that is private or the machine is unreachable.
type Locate func(name string, private bool) (string, error)

// checkSettings refuses what a running node would notice only at its next start.
func (p *push) checkSettings() error {
	if p.Check == nil {
		return nil
	}
	var reasons []string
	for _, n := range p.where(func(n *node) bool { return n.selected }) {
		if err := p.checkFolder(n); err != nil {
			reasons = append(reasons, n.Name+": "+strings.ReplaceAll(err.Error(), "\n", "; "))
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	return fmt.Errorf("no machine was changed:\n  %s\nCorrect these files in %s", strings.Join(reasons, "\n  "), p.export.Path("nodes"))
}

// checkFolder works on a private copy, because a dry run has not brought the folder up to date.
func (p *push) checkFolder(n *node) error {
	dir, err := os.MkdirTemp("", "fencepost-push-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	dir, err = filepath.Abs(dir)
	if err != nil {
		return err
	}
	for name, content := range n.Files {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return err
		}
	}
	locate := func(name string, private bool) (string, error) { return n.locate(dir, name, private) }
	if err := p.Check(dir, locate); err != nil {
		asOnMachine := strings.NewReplacer(filepath.Join(dir, machineRoot), "", dir+string(filepath.Separator), "")
		return errors.New(asOnMachine.Replace(err.Error()))
	}
	config := parseConfig(n.Files[configFile])
	if config.Name != n.Name {
		return fmt.Errorf("%s has the name %q, but a node can't be renamed", configFile, config.Name)
	}
	probe, err := netip.ParseAddrPort(config.ProbeAddr)
	if err == nil && probe.Addr().IsGlobalUnicast() && n.machine.lacks(probe.Addr()) {
		return fmt.Errorf("%s: probe-addr: the machine doesn't have the address %s", configFile, probe.Addr())
	}
	return nil
}

// machineRoot is where the copy of a folder has the files that only the machine has.
const machineRoot = ".machine"

// locate is a Locate for the copy of the folder in dir.
func (n *node) locate(dir, name string, private bool) (string, error) {
	home := path.Join("/", n.machine.directory)
	if !path.IsAbs(name) {
		name = home + "/" + name
	}
	clean := path.Clean(name)
	if _, inFolder := n.Files[path.Base(clean)]; inFolder && path.Dir(clean) == home {
		return filepath.Join(dir, path.Base(clean)), nil
	}
	local := filepath.Join(dir, machineRoot, clean)
	if n.failure != nil {
		return local, nil
	}
	content, err := n.readInput(name, private)
	if err != nil || private {
		return local, err
	}
	if err := os.MkdirAll(filepath.Dir(local), 0o700); err != nil {
		return "", err
	}
	return local, os.WriteFile(local, content, 0o600)
}

// readInput reads a file on the machine, and fails if the node surely can't. It returns no private content.
func (n *node) readInput(name string, private bool) ([]byte, error) {
	wanted := "content"
	if private {
		wanted = ""
	}
	lines, err := n.session.call(command("describe", "input", name, wanted))
	if err != nil {
		return nil, err
	}
	answer, exists := fields(lines)["input"]
	f, err := parseFile(answer, 0)
	if !exists || f.checksum == "none" {
		return nil, fmt.Errorf("the file %s is neither in the node's folder nor on its machine", name)
	}
	if err == nil && f.isClosedTo(n.machine.ownerID) {
		return nil, fmt.Errorf("the node's user may not read %s: change its owner or mode on the machine", name)
	}
	return f.content, err
}

// isClosedTo says that a user can't read the file, whatever groups the unit gives it.
func (f file) isClosedTo(userID string) bool {
	mode, err := strconv.ParseUint(f.mode, 8, 32)
	return err == nil && mode&0o044 == 0 && userID != f.ownerID && userID != "0"
}

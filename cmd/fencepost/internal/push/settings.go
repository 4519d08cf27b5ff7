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

// This file checks, before anything is installed, that each node could start with the settings in its folder. The
// check runs on the operator's computer, on temporary copies of the files that the node would read.

// A Check returns an error if a node could not start with the copy of its folder in dir. It calls locate for each
// file that the settings name.
type Check func(dir string, locate Locate) error

// A Locate returns the path of a local copy of a file that a node would read after the push. name is absolute, or
// relative to the node's folder. private is true for a private key.
//
// A file that is not in the folder is fetched from the machine. If the file is private, or the machine is
// unreachable, it is not fetched, and the returned path does not exist.
type Locate func(name string, private bool) (string, error)

// checkSettings returns an error if a selected node has invalid settings. A running node would notice those only at
// its next start.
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

// checkFolder checks one node's settings. It writes n.Files to a temporary directory and checks them there, because
// in a dry run the folder on disk has not been updated.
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
		// Remove the temporary directory from the paths in the message. Fetched files, which lie under machineRoot,
		// then appear with their paths on the machine, and the folder's files with their bare names.
		asOnMachine := strings.NewReplacer(filepath.Join(dir, machineRoot), "", dir+string(filepath.Separator), "")
		return errors.New(asOnMachine.Replace(err.Error()))
	}
	config := parseConfig(n.Files[configFile])
	if config.Name != n.Name {
		return fmt.Errorf("%s has the name %q, but a node can't be renamed", configFile, config.Name)
	}
	// If probe-addr names a specific IP address, not a loopback or wildcard one, the machine must have that address.
	probe, err := netip.ParseAddrPort(config.ProbeAddr)
	if err == nil && probe.Addr().IsGlobalUnicast() && n.machine.lacksAddress(probe.Addr()) {
		return fmt.Errorf("%s: probe-addr: the machine doesn't have the address %s", configFile, probe.Addr())
	}
	return nil
}

// machineRoot is the subdirectory of the temporary directory for the files that are fetched from the machine.
const machineRoot = ".machine"

// locate implements Locate for the copy of the folder in dir.
func (n *node) locate(dir, name string, private bool) (string, error) {
	// nodeDir is where the folder is installed on the machine. If the machine was not reached, "/" stands in for it.
	nodeDir := path.Join("/", n.machine.directory)
	if !path.IsAbs(name) {
		name = nodeDir + "/" + name
	}
	clean := path.Clean(name)
	// The push itself installs this file, so its copy is in dir already.
	if _, inFolder := n.Files[path.Base(clean)]; inFolder && path.Dir(clean) == nodeDir {
		return filepath.Join(dir, path.Base(clean)), nil
	}
	local := filepath.Join(dir, machineRoot, clean)
	if n.failure != nil { // the machine can't be asked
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

// readInput returns the content of a file on the machine. It fails if the file is missing, or the node's user
// definitely can't read it. For a private file, it makes these checks, but fetches no content.
func (n *node) readInput(name string, private bool) ([]byte, error) {
	wanted := "content"
	if private {
		wanted = ""
	}
	// The shell function describe prints one line about the file, which begins with the label "input". It includes the
	// content only if wanted is not empty.
	lines, err := n.session.call(command("describe", "input", name, wanted))
	if err != nil {
		return nil, err
	}
	answer, exists := fields(lines)["input"]
	f, err := parseFile(answer, ignoreSkew)
	if !exists || f.checksum == "none" { // "none": it is not a file, but for example a directory
		return nil, fmt.Errorf("the file %s is neither in the node's folder nor on its machine", name)
	}
	if err == nil && f.isUnreadableBy(n.machine.ownerID) {
		return nil, fmt.Errorf("the node's user may not read %s: change its owner or mode on the machine", name)
	}
	return f.content, err
}

// isUnreadableBy reports whether a user definitely can't read the file, whatever groups the unit gives that user.
func (f file) isUnreadableBy(userID string) bool {
	mode, err := strconv.ParseUint(f.mode, 8, 32)
	const groupOrOthersRead, rootID = 0o044, "0"
	return err == nil && mode&groupOrOthersRead == 0 && userID != f.ownerID && userID != rootID
}

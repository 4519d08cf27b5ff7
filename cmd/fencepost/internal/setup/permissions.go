package setup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/access"
)

// This file manages the permissions file, auth.yaml. The original is at the top of the cluster directory, and each
// node's folder has a copy. Only the original may be edited. A copy that differs from it is either outdated, and is
// replaced, or was edited, which is an error. To tell them apart, the state lists the checksums of the versions that
// were copied into the folders, in p.CopiedChecksums.
//
// p.read returns nil for a missing file.

const (
	permissionsFile    = "auth.yaml"
	permissionsHeading = "# The original of this file lies beside the cluster.yaml of 'fencepost init'. Change it there:\n" +
		"# the nodes have copies. 'fencepost auth --help' explains it.\n"

	adminName = "admin"
	tokenFile = adminFolder + "/token"
)

// loadPermissions returns the content of the original, which it creates for a new cluster. It fails if a copy was
// edited. It sets p.CopiedChecksums to the checksum of the original, followed by those of the outdated copies.
func (p *plan) loadPermissions() ([]byte, error) {
	text, err := p.read(permissionsFile)
	switch {
	case err != nil:
	case p.isNewCluster:
		text, err = p.firstPermissions(text)
	case text == nil:
		err = missingOriginal(p.path(permissionsFile))
	default:
		_, err = access.Load(p.path(permissionsFile)) // only to validate the file
	}
	if err != nil {
		return nil, err
	}
	p.warnOfInvisibleCharacters(permissionsFile, text)
	sums := []string{access.Hash(string(text))}
	for _, n := range p.Nodes {
		file := path.Join(n.folder(), permissionsFile)
		copied, err := p.read(file)
		if err != nil {
			return nil, err
		}
		// The copy exists, and differs from the original and from the outdated copies found so far.
		if sum := access.Hash(string(copied)); copied != nil && !slices.Contains(sums, sum) {
			if !slices.Contains(p.CopiedChecksums, sum) {
				return nil, fmt.Errorf("%s was edited, but it is only a copy: make the change in %s, delete the copy, and run 'fencepost init'", p.path(file), p.path(permissionsFile))
			}
			sums = append(sums, sum)
		}
	}
	p.CopiedChecksums = sums
	return text, nil
}

// firstPermissions creates the admin's auth token for a new cluster, and a permissions file that gives the admin all
// rights. An interrupted run may have left the auth token, or both the auth token and the file. What it has left is
// reused. existing is the content of the permissions file, or nil if there is none.
func (p *plan) firstPermissions(existing []byte) ([]byte, error) {
	saved, err := p.read(tokenFile)
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(string(saved))
	if existing != nil {
		policy, err := access.Load(p.path(permissionsFile))
		if err == nil && policy.ByToken(token) == "" { // no principal has this auth token
			err = fmt.Errorf("%s exists, and does not know the token in %s: put an admin's token there, or choose another --dir", p.path(permissionsFile), p.path(tokenFile))
		}
		return existing, err
	}
	if saved == nil {
		token = "fp_" + rand.Text() // generated auth tokens begin with fp_
		p.planWriteSecret(tokenFile, []byte(token+"\n"))
	} else if !strings.HasPrefix(token, "fp_") {
		return nil, fmt.Errorf("%s exists, and has no token: move it away, or choose another --dir", p.path(tokenFile))
	}
	policy, all := access.New(), []string{""} // the empty prefix matches every name
	policy.Principals[adminName] = &access.Principal{TokenHash: access.Hash(token), Admin: true, Read: all, Acquire: all, Write: all, Watch: all}
	text, err := encode(policy)
	text = append([]byte(permissionsHeading), text...)
	p.planWriteSecret(permissionsFile, text)
	return text, err
}

// saveStateAndPermissions plans to save the state, and to copy the original permissions into each node's folder.
//
// If there are outdated copies, the state is saved twice. Before the copies are replaced, it lists both the old and
// the new checksums, so that no copy looks edited after an interruption. Afterwards it lists only the new checksum.
func (p *plan) saveStateAndPermissions() error {
	text, err := p.loadPermissions()
	if err != nil {
		return err
	}
	err = p.planSaveState()
	for _, n := range p.Nodes {
		err = errors.Join(err, p.planWrite(path.Join(n.folder(), permissionsFile), text, secretFileMode))
	}
	if len(p.CopiedChecksums) == 1 { // only the original's checksum, so no copy is outdated
		return err
	}
	p.CopiedChecksums = p.CopiedChecksums[:1]
	return errors.Join(err, p.planSaveState())
}

// CheckOriginal returns an error if file is the original of a cluster directory, and is missing. Call it before editing
// a permissions file. The edit would create a new original, which would then overwrite the nodes' copies: the only ones
// that are left. It also fails if the directory has lost its cluster.yaml, because the edit would not reach the copies.
func CheckOriginal(file string) error {
	dir, name := filepath.Split(file)
	if name == permissionsFile && !isCluster(absolute(dir)) && hasNodeCopies(dir) {
		return fmt.Errorf("%s is missing or damaged: put it back, or a change would not reach the nodes' folders", filepath.Join(dir, stateFile))
	}
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	// If file is a dangling symbolic link, either the link or its target may be the original.
	target, _ := datadir.RegularFile(file) // the edit reports a path that can't be resolved
	if isOriginal(file) || isOriginal(target) {
		return missingOriginal(file)
	}
	return nil
}

// isOriginal reports whether file is the auth.yaml at the top of a cluster directory.
func isOriginal(file string) bool {
	dir, name := filepath.Split(file)
	return name == permissionsFile && isCluster(absolute(dir))
}

// hasNodeCopies reports whether a node's folder in dir has a permissions file that init wrote.
func hasNodeCopies(dir string) bool {
	folders, _ := os.ReadDir(filepath.Join(dir, nodesFolder)) // most directories have none
	return slices.ContainsFunc(folders, func(folder fs.DirEntry) bool {
		return isFromInit(filepath.Join(dir, nodesFolder, folder.Name(), permissionsFile))
	})
}

// isFromInit reports whether a permissions file begins with the heading that init writes.
func isFromInit(file string) bool {
	text, _ := os.ReadFile(file)
	return bytes.HasPrefix(text, []byte(permissionsHeading))
}

func missingOriginal(file string) error {
	return fmt.Errorf("%s is missing: put it back; each node has a copy", file)
}

// PermissionsChanged is called after a permissions file was edited. If the file is the original in a cluster
// directory, it updates the copies in the nodes' folders, and returns a message that tells the user how to install
// them. An error means that the change may not reach all nodes.
func PermissionsChanged(file string) (next string, err error) {
	if file, err = filepath.EvalSymlinks(file); err != nil {
		return "", err
	}
	if !isOriginal(file) {
		if isFromInit(file) {
			return "", fmt.Errorf("%s is a copy from 'fencepost init': change the original too, or the next copy undoes this", file)
		}
		return "", nil
	}
	dir := filepath.Dir(absolute(file))
	if err := updatePermissionCopies(dir); err != nil {
		return "", fmt.Errorf("the nodes' folders still have the old permissions: %w", err)
	}
	return fmt.Sprintf("Updated the folders in %s. Install them on their machines: %s", display.Quoted(filepath.Join(dir, nodesFolder)), initCommand(dir, "push")), nil
}

// updatePermissionCopies copies the original permissions of the cluster directory dir into each node's folder.
func updatePermissionCopies(dir string) error {
	p, unlock, err := open(dir)
	if err != nil {
		return err
	}
	defer unlock()
	if err := p.saveStateAndPermissions(); err != nil {
		return err
	}
	if err := p.recordHistory(); err != nil { // so that a push recognizes the new copies by their checksums
		return err
	}
	return p.apply()
}

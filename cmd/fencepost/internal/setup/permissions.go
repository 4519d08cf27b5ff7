package setup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/access"
)

const (
	permissionsFile    = "auth.yaml"
	permissionsHeading = "# The original of this file lies beside the cluster.yaml of 'fencepost init'. Change it there:\n" +
		"# the nodes have copies. 'fencepost auth --help' explains it.\n"

	adminName = "admin"
	tokenFile = adminFolder + "/token"
)

// loadPermissions returns the text of the original, and notes that it is being handed out.
func (p *plan) loadPermissions() ([]byte, error) {
	text, err := p.read(permissionsFile)
	switch {
	case err != nil:
	case p.first:
		text, err = p.firstPermissions(text)
	case text == nil:
		err = fmt.Errorf("%s is missing: put it back; each node has a copy", p.path(permissionsFile))
	default:
		_, err = access.Load(p.path(permissionsFile))
	}
	if err != nil {
		return nil, err
	}
	p.warnOfInvisible(permissionsFile, text)
	sums := []string{access.Hash(string(text))}
	for _, n := range p.Nodes {
		file := path.Join(n.folder(), permissionsFile)
		copied, err := p.read(file)
		if err != nil {
			return nil, err
		}
		if sum := access.Hash(string(copied)); copied != nil && !slices.Contains(sums, sum) {
			if !slices.Contains(p.HandedOut, sum) {
				return nil, fmt.Errorf("%s was edited, but it is only a copy: make the change in %s, delete the copy, and run 'fencepost init'", p.path(file), p.path(permissionsFile))
			}
			sums = append(sums, sum)
		}
	}
	p.HandedOut = sums
	return text, nil
}

// firstPermissions makes the admin's token, and permissions that know it. An interrupted run may
// have left either.
func (p *plan) firstPermissions(existing []byte) ([]byte, error) {
	saved, err := p.read(tokenFile)
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(string(saved))
	if existing != nil {
		policy, err := access.Load(p.path(permissionsFile))
		if err == nil && policy.ByToken(token) == "" {
			err = fmt.Errorf("%s exists, and does not know the token in %s: put an admin's token there, or choose another --dir", p.path(permissionsFile), p.path(tokenFile))
		}
		return existing, err
	}
	if saved == nil {
		token = "fp_" + rand.Text()
		p.writeSecret(tokenFile, []byte(token+"\n"))
	} else if !strings.HasPrefix(token, "fp_") {
		return nil, fmt.Errorf("%s exists, and has no token: move it away, or choose another --dir", p.path(tokenFile))
	}
	policy, all := access.New(), []string{""}
	policy.Principals[adminName] = &access.Principal{TokenHash: access.Hash(token), Admin: true, Read: all, Acquire: all, Write: all, Watch: all}
	text, err := encode(policy)
	text = append([]byte(permissionsHeading), text...)
	p.writeSecret(permissionsFile, text)
	return text, err
}

// saveStateAndPermissions records both old and new checksums while it replaces the copies.
func (p *plan) saveStateAndPermissions() error {
	text, err := p.loadPermissions()
	if err != nil {
		return err
	}
	err = p.saveState()
	for _, n := range p.Nodes {
		err = errors.Join(err, p.write(path.Join(n.folder(), permissionsFile), text, secretFile))
	}
	if len(p.HandedOut) == 1 {
		return err
	}
	p.HandedOut = p.HandedOut[:1]
	return errors.Join(err, p.saveState())
}

// PermissionsChanged is called after a permissions file was edited. If that is the original of a
// cluster, it updates the copies in the nodes' folders, and says how to install them.
// An error says why the change may not reach all nodes.
func PermissionsChanged(file string) (next string, err error) {
	if file, err = filepath.EvalSymlinks(file); err != nil {
		return "", err
	}
	dir := filepath.Dir(absolute(file))
	if filepath.Base(file) != permissionsFile || !isCluster(dir) {
		if text, _ := os.ReadFile(file); bytes.HasPrefix(text, []byte(permissionsHeading)) {
			return "", fmt.Errorf("%s is a copy from 'fencepost init': change the original too, or the next copy undoes this", file)
		}
		return "", nil
	}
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
	if err := p.recordHistory(); err != nil {
		return err
	}
	return p.apply()
}

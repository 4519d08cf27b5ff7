// Package installed keeps a node that is started by hand from taking the wrong data directory.
//
// The systemd unit and the image pass --data-dir, which overrides the configuration file. Without
// that flag, the same node would start empty, and replace the real member or form a second cluster.
package installed

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/server"
)

// The paths in deploy/Containerfile.
const (
	imageProgram = "/fencepost"
	imageDataDir = "/data"
)

// A Start is a server that takes its data directory from its configuration file.
type Start struct{ Name, Config, DataDir string }

// Check refuses the start if this machine keeps the node's data in another directory.
func (s Start) Check(ctx context.Context) error {
	if program, _ := os.Executable(); program == imageProgram {
		return s.checkImage(imageDataDir)
	}
	u := readUnit(ctx)
	if u.runsThisProcess {
		return nil
	}
	// Either one refuses. The unit's refusal comes first, because it knows the command that starts the node.
	return cmp.Or(s.checkUnit(u), s.checkUsualPaths(usualConfig, usualDataDir))
}

// checkUsualPaths refuses an empty start beside the node's data, whatever starts the node on this machine.
func (s Start) checkUsualPaths(config, dataDir string) error {
	if !s.isNodeOf(config) || hasData(s.DataDir) || !hasData(dataDir) {
		return nil
	}
	// Data with a damaged identity may be this node's. So may any data if this start has no name: a unit may pass --name.
	id, err := datadir.ReadIdentity(dataDir)
	if err == nil && s.Name != "" && id.Name != s.Name {
		return nil
	}
	name := cmp.Or(id.Name, s.Name, server.DefaultName)
	return fmt.Errorf("not started: %s has data of node %s. In %s it would start empty, and replace the real member or issue old fencing tokens again.\n"+
		"Start the node in the usual way, or name its directory with --data-dir. Run it as that directory's owner, "+
		"because the node can't open files that root leaves there", dataDir, name, s.DataDir)
}

func (s Start) checkImage(volume string) error {
	id, _ := datadir.ReadIdentity(volume)
	if id.ClusterID == "" || id.Name != s.Name || sameFile(volume, s.DataDir) {
		return nil
	}
	return s.refusal("the image", volume, "To use the image's directory, add: --data-dir "+volume)
}

func (s Start) checkUnit(u unit) error {
	if u.config == "" || !s.isNodeOf(u.config) || sameFile(u.dataDir, s.DataDir) {
		return nil
	}
	// An enabled unit's data may be on a volume that is not mounted, or unreadable for this user.
	mayHaveNode := u.enabled && !hasData(s.DataDir)
	if u.unknown != "" && mayHaveNode {
		return fmt.Errorf("not started: can't tell where %s keeps this node's data, because %s. In %s the node would start empty, "+
			"and could replace the real member.\nStart the unit with 'sudo systemctl start fencepost', or name the directory with --data-dir", unitName, u.unknown, s.DataDir)
	}
	if u.dataDir == "" || !hasData(u.dataDir) && !mayHaveNode {
		return nil
	}
	advice := fmt.Sprintf("Start the unit with:\n  sudo systemctl start fencepost\n"+
		"Or run it in this terminal as the unit's user, because it can't open files that root leaves there:\n"+
		"  sudo -u %s fencepost server --config %s --data-dir %s",
		display.Quoted(cmp.Or(u.user, "root")), display.Quoted(u.config), display.Quoted(u.dataDir))
	return s.refusal(unitName, u.dataDir, advice)
}

func (s Start) refusal(starter, dir, advice string) error {
	if hasData(s.DataDir) {
		return fmt.Errorf("not started: this node has data in two directories: %s uses %s, and the configuration file names %s. "+
			"Choose one with --data-dir, after reading docs/operations/runbook.md#a-node-has-two-data-directories\n%s", starter, dir, s.DataDir, advice)
	}
	return fmt.Errorf("not started: %s keeps this node's data in %s. In %s it would start empty, "+
		"and replace the real member or issue old fencing tokens again.\n%s", starter, dir, s.DataDir, advice)
}

// isNodeOf tells the node of an installed configuration from others on the machine, which may have the same name.
// It recognizes a copy of the node's folder by the Raft key.
func (s Start) isNodeOf(config string) bool {
	if sameFile(s.Config, config) {
		return true
	}
	folder, name := filepath.Split(s.DataDir)
	key := raftPublicKey(folder)
	return name == "data" && key != nil && bytes.Equal(key, raftPublicKey(filepath.Dir(config)))
}

// raftPublicKey returns nil unless 'fencepost init' has written the folder.
func raftPublicKey(folder string) []byte {
	text, _ := os.ReadFile(filepath.Join(folder, "raft.crt"))
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil
	}
	return cert.RawSubjectPublicKeyInfo
}

// hasData reports whether a directory is known to be a member's, even a damaged one.
func hasData(dir string) bool {
	if id, err := datadir.ReadIdentity(dir); err == nil {
		return id.ClusterID != ""
	}
	_, err := os.Lstat(filepath.Join(dir, "raft.db"))
	return err == nil
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

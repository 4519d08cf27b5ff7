// Package installed keeps a node that is started by hand from taking the wrong data directory.
//
// A node is normally started by the systemd unit fencepost.service ("the unit"), which the operating system package
// installs, or by the container image ("the image"). Both pass --data-dir, which overrides the configuration file.
// Started by hand without that flag, the same node would start empty, and replace the real member or form a second
// cluster.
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

// A Start describes a server that is about to start, and that takes its data directory from its configuration file.
// Name is the node's name, or "" if none is given. Config is the path of that file, and DataDir the directory that the
// server would use.
type Start struct{ Name, Config, DataDir string }

// Check refuses the start if this machine keeps the node's data in another directory.
func (s Start) Check(ctx context.Context) error {
	if program, _ := os.Executable(); program == imageProgram { // this process runs in the image
		return s.checkImage(imageDataDir)
	}
	u := readUnit(ctx)
	if u.runsThisProcess {
		return nil
	}
	// Either check can refuse the start. The unit's error is preferred, because it names the command that starts the
	// node.
	return cmp.Or(s.checkUnit(u), s.checkUsualPaths(usualConfig, usualDataDir))
}

// checkUsualPaths refuses a start with an empty data directory if the node's data is in dataDir. config and dataDir are
// the package's default paths, in /etc/fencepost and /var/lib/fencepost. This check does not read the unit, so it also
// works if the node is normally started in another way.
func (s Start) checkUsualPaths(config, dataDir string) error {
	if !s.isNodeOf(config) || hasData(s.DataDir) || !hasData(dataDir) {
		return nil
	}
	// Allow the start only if the data definitely belongs to a node of another name. That is uncertain if the data's
	// identity file is damaged, or if this start has no name, because the unit may pass one with --name.
	id, err := datadir.ReadIdentity(dataDir)
	if err == nil && s.Name != "" && id.Name != s.Name {
		return nil
	}
	name := cmp.Or(id.Name, s.Name, server.DefaultName)
	return fmt.Errorf("not started: %s has data of node %s. In %s it would start empty, and replace the real member or form a cluster without keys.\n"+
		"Start the node in the usual way, or name its directory with --data-dir. Run it as that directory's owner, "+
		"because the node can't open files that root leaves there", dataDir, name, s.DataDir)
}

// checkImage refuses the start if the container image's volume has this node's data, but s uses another directory.
func (s Start) checkImage(volume string) error {
	id, _ := datadir.ReadIdentity(volume)
	volumeHasThisNode := id.ClusterID != "" && id.Name == s.Name
	if !volumeHasThisNode || sameFile(volume, s.DataDir) {
		return nil
	}
	return s.refusal("the image", volume, "To use the image's directory, add: --data-dir "+volume)
}

// checkUnit refuses the start if the systemd unit runs the same node with another data directory, which has data or
// may have some.
func (s Start) checkUnit(u unit) error {
	unitRunsThisNode := u.config != "" && s.isNodeOf(u.config)
	if !unitRunsThisNode || sameFile(u.dataDir, s.DataDir) {
		return nil
	}
	// The unit's data could be on a volume that is not mounted, or be unreadable for this user.
	mayHaveHiddenData := u.enabled && !hasData(s.DataDir)
	if u.whyDataDirUnknown != "" && mayHaveHiddenData {
		return fmt.Errorf("not started: can't tell where %s keeps this node's data, because %s. In %s the node would start empty, "+
			"and could replace the real member.\nStart the unit with 'sudo systemctl start fencepost', or name the directory with --data-dir", unitName, u.whyDataDirUnknown, s.DataDir)
	}
	// The start is fine if the unit names no data directory, or if its directory neither has data nor may have some.
	if u.dataDir == "" || !hasData(u.dataDir) && !mayHaveHiddenData {
		return nil
	}
	advice := fmt.Sprintf("Start the unit with:\n  sudo systemctl start fencepost\n"+
		"Or run it in this terminal as the unit's user, because it can't open files that root leaves there:\n"+
		"  sudo -u %s fencepost server --config %s --data-dir %s",
		display.Quoted(cmp.Or(u.user, "root")), display.Quoted(u.config), display.Quoted(u.dataDir))
	return s.refusal(unitName, u.dataDir, advice)
}

// refusal returns the error for a start that must not happen, because starter (the unit or the image) keeps the
// node's data in dir.
func (s Start) refusal(starter, dir, advice string) error {
	if hasData(s.DataDir) {
		return fmt.Errorf("not started: this node has data in two directories: %s uses %s, and the configuration file names %s. "+
			"Choose one with --data-dir, after reading docs/operations/runbook.md#a-node-has-two-data-directories\n%s", starter, dir, s.DataDir, advice)
	}
	return fmt.Errorf("not started: %s keeps this node's data in %s. In %s it would start empty, "+
		"and replace the real member or form a cluster without keys.\n%s", starter, dir, s.DataDir, advice)
}

// isNodeOf reports whether s starts the node of the installed configuration file config. Names can't decide that,
// because other nodes on the machine may have the same name. So it checks whether s uses that very file, or a copy of
// the node's folder, which it recognizes by the public key of the Raft certificate.
func (s Start) isNodeOf(config string) bool {
	if sameFile(s.Config, config) {
		return true
	}
	// 'fencepost init' writes a folder of files for each node. A node that is started from such a folder keeps its data
	// in the subdirectory "data". So the parent of s.DataDir is the folder to compare.
	folder, name := filepath.Split(s.DataDir)
	key := raftPublicKey(folder)
	return name == "data" && key != nil && bytes.Equal(key, raftPublicKey(filepath.Dir(config)))
}

// raftPublicKey returns the public key of the raft.crt that 'fencepost init' writes into a node's folder, or nil if
// there is none.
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

// hasData reports whether a directory has a member's data: its identity file names a cluster. If that file can't be
// read, it is enough that the Raft log, raft.db, exists.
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

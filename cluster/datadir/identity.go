package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fencepost/cluster/internal/filelock"
)

// Identity says which node a data directory belongs to. It is made once, with the directory: a
// node that was wiped is another node to Raft, so it cannot vote twice in a term under its old
// name (P9).
type Identity struct {
	Version   int      `json:"version"`
	Name      string   `json:"name"`
	ID        string   `json:"id"`
	ClusterID string   `json:"cluster_id,omitempty"`
	Bootstrap []Server `json:"bootstrap,omitempty"` // the members that this node formed the cluster with
	// HasLog says that the log has been made, and marked with the ID. A log that
	// is lost after that took votes and acknowledged entries with it.
	HasLog bool `json:"has_log,omitempty"`
	// Removed says that the cluster has had this node and does not have it any more:
	// only a wiped node joins again.
	Removed bool `json:"removed,omitempty"`
	// Copy is the evidence that this directory is a copy of a member's. The node takes no part in
	// elections while there is any.
	Copy string `json:"copy,omitempty"`
	// Known are the URLs of the other members when this node last heard a leader: all
	// of its peers may have been replaced since it was configured, and a restarted node
	// has no state before it hears one again.
	Known []string `json:"known,omitempty"`
}

// Server is a member as Raft knows it.
type Server struct {
	ID   string `json:"id"`
	Addr string `json:"addr"`
}

// Version is the format of a data directory.
const Version = 2

// migrationSteps lead from format 1 to this one. 'make compat' runs the commands in them.
const migrationSteps = `Its data is unchanged. Migrate it through a backup:
  1. Stop all clients: their leases are not carried over.
  2. Start the nodes with the old version, and run against their leader:
       fencepost snapshot save migration.fp
  3. Stop the old nodes, and keep their directories. Start this version on empty data directories.
  4. With this version, run:
       fencepost snapshot restore migration.fp --force --yes
More is in docs/operations/upgrades.md`

// Dir is a data directory that no other process uses.
type Dir struct {
	Path string
	lock *os.File
}

// Open makes the directory if there is none, and locks it.
func Open(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("make the data directory: %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(path, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the lock of the data directory: %w", err)
	}
	if err := Lock(lock, TryExclusive); err != nil {
		lock.Close()
		if errors.Is(err, errors.ErrUnsupported) {
			return nil, fmt.Errorf("lock data directory %s: %w", path, err)
		}
		return nil, fmt.Errorf("data directory %s is in use by another process", path)
	}
	return &Dir{path, lock}, nil
}

// File is the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.Path, name) }

// Close unlocks the directory.
func (d *Dir) Close() error { return filelock.Close(d.lock) }

// Identity reads node.json. A new directory is given one, for a node with this name.
func (d *Dir) Identity(name string) (Identity, error) {
	id, err := ReadIdentity(d.Path)
	if errors.Is(err, os.ErrNotExist) {
		if _, err := os.Stat(d.File("raft.db")); err == nil {
			return Identity{}, fmt.Errorf("data directory %s has a log but no node.json: its identity is lost, so it must be wiped and join again", d.Path)
		}
		id := Identity{Version: Version, Name: name, ID: name + "-" + RandomHex(8)}
		return id, d.Save(id)
	}
	if err != nil {
		return Identity{}, err
	}
	if id.Name != name {
		return Identity{}, fmt.Errorf("data directory %s belongs to node %q, not %q. If this is that node, as after a change of its host name, "+
			"--name %[2]s starts it. Otherwise check --data-dir, and never start a copy of another node", d.Path, id.Name, name)
	}
	return id, nil
}

// ReadIdentity reads node.json; os.ErrNotExist: there is none yet.
func ReadIdentity(path string) (Identity, error) {
	b, err := os.ReadFile(filepath.Join(path, "node.json"))
	if err != nil {
		return Identity{}, fmt.Errorf("read the identity of the data directory: %w", err)
	}
	var id Identity
	if err := json.Unmarshal(b, &id); err != nil || id.ID == "" {
		return Identity{}, fmt.Errorf("data directory %s has a damaged node.json, so no node can start from it or be recovered from it. "+
			"Keep a copy, and don't stop any node that still runs. Then see docs/operations/runbook.md#a-node-exits-or-does-not-start", path)
	}
	if id.Version == 1 {
		return Identity{}, fmt.Errorf("data directory %s has format 1, from before fencepost 0.1.0, which this version can't open. %s", path, migrationSteps)
	}
	if id.Version != Version {
		return Identity{}, fmt.Errorf("data directory %s has format %d, which this version of fencepost does not know: run the version that wrote it, or a newer one", path, id.Version)
	}
	return id, nil
}

// Save replaces node.json whole or not at all.
func (d *Dir) Save(id Identity) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	if err := ReplaceFile(d.File("node.json"), b); err != nil {
		return fmt.Errorf("write the identity of the data directory: %w", err)
	}
	return nil
}

// ReplaceFile writes a file so that after a crash it is the old one or the new one.
func ReplaceFile(path string, b []byte) error {
	tmp := path + ".tmp"
	if err := WriteSynced(tmp, b); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		return err
	}
	return SyncPath(filepath.Dir(path))
}

// WriteSynced writes a file and flushes it to the disk.
func WriteSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

// SyncPath flushes a file, or the entries of a directory.
func SyncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// RandomHex makes an id of so many random bytes.
func RandomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// Recovered is the directory inside a data directory in which a recovery leaves the files of
// the new node, before they are moved into their places.
const Recovered = "recovered"

// RecoveryPending says that a recovery was decided, and not all files are in their places.
func RecoveryPending(path string) (bool, error) {
	_, err := os.Stat(filepath.Join(path, Recovered))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for a recovery that was interrupted: %w", err)
	}
	return true, nil
}

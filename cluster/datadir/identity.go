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
	"strings"

	"fencepost/cluster/internal/filelock"
)

// Identity is the content of node.json, and says which node a data directory belongs to. Its ID is random, and is
// created together with the directory. So a wiped node, which has forgotten its votes, is a new node to Raft even
// under its old name, and can't vote twice in one term (P9).
type Identity struct {
	Version   int      `json:"version"`              // the format of the data directory
	Name      string   `json:"name"`                 // the node's name, which the operator chose
	ID        string   `json:"id"`                   // the node's Raft id: its name and a random suffix
	ClusterID string   `json:"cluster_id,omitempty"` // empty until the node has entered a cluster
	Bootstrap []Server `json:"bootstrap,omitempty"`  // the members that this node formed the cluster with
	// HasLog is true once the Raft log has been created and marked with ID. If the log is missing after that,
	// votes and acknowledged entries were lost.
	HasLog bool `json:"has_log,omitempty"`
	// Removed is true if the cluster has removed this node. The node must be wiped before it can join again.
	Removed bool `json:"removed,omitempty"`
	// Copy, if not empty, says why this directory is believed to be a duplicate of a member's, which would give two
	// processes the same ID. While it is set, the node takes no part in elections (see cluster/internal/copies).
	Copy string `json:"copy,omitempty"`
	// Known are the URLs of the other members, as of the last time that this node heard from a leader. A restarted
	// node needs them to find its cluster. The nodes in its --peers flag may all have been replaced, and its
	// replicated state may be empty or outdated until it hears from a leader again.
	Known []string `json:"known,omitempty"`
}

// NameOf returns the name of the node with this Raft id. Every release has made ids of the name, a dash and a suffix
// without dashes, and a data directory never changes its name.
func NameOf(id string) string {
	name, _, _ := strings.CutLast(id, "-")
	return name
}

// Server is a member's Raft id and Raft address.
type Server struct {
	ID   string `json:"id"`
	Addr string `json:"addr"`
}

// Version is the number of the data directory's format that this program reads and writes.
const Version = 2

// migrationSteps is the part of an error message that tells the operator how to migrate a directory of format 1. The
// compatibility test, 'make compat', runs the commands in this text.
const migrationSteps = `Its data is unchanged. Migrate it through a backup:
  1. Stop all clients: their leases are not carried over.
  2. Start the nodes with the old version, and run against their leader:
       fencepost snapshot save migration.fp
  3. Stop the old nodes, and keep their directories. Start this version on empty data directories.
  4. With this version, run:
       fencepost snapshot restore migration.fp --force --yes
More is in docs/operations/upgrades.md`

// Dir is a data directory that this process has locked.
type Dir struct {
	Path string
	lock *os.File // the file "lock" in the directory, which stays locked until Close
}

// Open creates the directory if it does not exist, and locks it. It fails if another process holds the lock.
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

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.Path, name) }

// Close unlocks the directory.
func (d *Dir) Close() error { return filelock.Close(d.lock) }

// Identity reads node.json, and checks that it belongs to the node with this name. In a new directory, it creates
// and saves a new identity.
func (d *Dir) Identity(name string) (Identity, error) {
	id, err := ReadIdentity(d.Path)
	if errors.Is(err, os.ErrNotExist) {
		// raft.db is part of the Raft log. If it exists, the directory is not new, and has lost its node.json.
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

// ReadIdentity reads node.json from the data directory at path. The error wraps os.ErrNotExist if there is no such
// file.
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

// Save replaces node.json atomically.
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

// ReplaceFile writes a file atomically and durably: a crash leaves either the old contents or the new.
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

// RandomHex returns the given number of random bytes, encoded in hexadecimal.
func RandomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// Recovered is the name of a subdirectory that exists only during a recovery (see cluster/recovery). A recovery
// writes a complete set of new files, and commits itself by giving their directory this name. It then moves the files
// into the data directory, and removes the subdirectory.
const Recovered = "recovered"

// RecoveryPending reports whether the subdirectory Recovered exists, which means that a recovery has not finished
// moving its files.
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

package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"strings"
	"time"
)

// This file is how package push reads the nodes' folders, and reads and updates their history. The history
// (history.json) has the checksum of each version that a folder's file has had, and the time when a newer version
// replaced it in the folder. With it, a push tells an outdated file on a machine from one that was edited there.

// Limits of one node's folder.
const (
	maxFiles     = 64
	maxFileBytes = 16 << 20
)

// A Folder holds the contents of the files in one node's folder, by file name.
type Folder struct {
	Node
	Files map[string][]byte
}

// An Export holds the nodes' folders for a push to install. It keeps the cluster directory locked, so other
// subcommands wait until it is closed.
type Export struct {
	Folders  []Folder
	Warnings []string

	plan   *plan // has the state, the history, and the planned writes (steps)
	unlock func() error
}

// Export brings the folders up to date, as any subcommand does, and reads them. A dry run writes nothing, but still
// returns the up-to-date contents.
func (d Directory) Export(dryRun bool) (*Export, error) {
	if err := d.mustExist(); err != nil {
		return nil, err
	}
	p, unlock, err := open(d.path())
	if err != nil {
		return nil, err
	}
	e := &Export{plan: p, unlock: unlock}
	err = errors.Join(d.configure(p), e.read())
	if err == nil && !dryRun {
		err = p.apply()
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return e, nil
}

// read plans the update of the folders, and fills e.Folders with the contents that they will have afterwards.
func (e *Export) read() error {
	p := e.plan
	if err := p.prepare(keepState); err != nil {
		return err
	}
	// prepare updates the history only if it has planned a write. Otherwise update it here, because the operator may
	// have edited a file in a folder by hand.
	if len(p.steps) == 0 {
		if err := p.recordHistory(); err != nil {
			return err
		}
	}
	for _, n := range p.Nodes {
		files, err := p.readFolder(n)
		if err != nil {
			return err
		}
		if token, exists := files[backupTokenFile]; exists && len(token) == 0 {
			// This file has the auth token for the node's backups, and is made by redirecting the output of 'auth add'.
			// If that command is repeated, the shell empties the file, and then the command fails. The machine may
			// still have the valid auth token, so don't overwrite it with an empty file.
			p.warn("%s is empty, so it is left out: delete it, or fill it with 'fencepost auth rotate'", p.path(path.Join(n.folder(), backupTokenFile)))
			delete(files, backupTokenFile)
		}
		e.Folders = append(e.Folders, Folder{n, p.filesAfterSteps(n, files)})
	}
	e.Warnings = p.report.Warnings
	return nil
}

// Close unlocks the cluster directory.
func (e *Export) Close() error { return e.unlock() }

// Path returns the full path of a file in the cluster directory.
func (e *Export) Path(name string) string { return e.plan.path(name) }

// ReplacedAt reports whether a file in a node's folder has ever had the content with this checksum, and returns when a
// newer version replaced that content. The time is zero for the current content.
func (e *Export) ReplacedAt(node, file, checksum string) (replaced time.Time, known bool) {
	replaced, known = e.plan.history.Nodes[node][file][checksum]
	return replaced, known
}

// RememberVersion adds content to the history of a node's file, with until as the time of its replacement. While CAs or
// the node secret are being replaced, a push installs intermediate files that were never in the folder. Later pushes
// recognize such a file as their own if it was written to the machine no later than until.
func (e *Export) RememberVersion(node, file string, content []byte, until time.Time) error {
	e.plan.history.versionsOf(node, file)[Checksum(content)] = until.UTC()
	return e.saveHistory()
}

// ClusterID returns the cluster ID that a push last saw on the nodes, or "" if no push has seen one.
func (e *Export) ClusterID() string { return e.plan.history.Cluster }

// SetClusterID saves the cluster ID that a push has seen on the nodes.
func (e *Export) SetClusterID(id string) error {
	e.plan.history.Cluster = id
	return e.saveHistory()
}

func (e *Export) saveHistory() error {
	return replace(e.Path(historyFile), e.plan.history.encode(), secretFileMode)
}

// readFolder reads the files in a node's folder. It skips subfolders, such as a data directory, and hidden and
// temporary files. Even if it returns an error, it also returns the files that it could read.
func (p *plan) readFolder(n Node) (map[string][]byte, error) {
	files := map[string][]byte{}
	entries, errs := os.ReadDir(p.path(n.folder()))
	if errors.Is(errs, fs.ErrNotExist) {
		return files, nil
	}
	for _, entry := range entries {
		name := entry.Name()
		if strings.HasPrefix(name, ".") || strings.HasSuffix(name, "~") || strings.HasSuffix(name, ".partial") {
			continue
		}
		file := p.path(path.Join(n.folder(), name))
		info, err := os.Stat(file)
		switch {
		case err != nil, !info.Mode().IsRegular(): // skip it; any error is collected below
		case info.Size() > maxFileBytes || len(files) == maxFiles:
			err = fmt.Errorf("%s does not fit: a node's folder may have %d files of %d MiB each", file, maxFiles, maxFileBytes>>20)
		default:
			var content []byte
			if content, err = os.ReadFile(file); err == nil {
				files[name] = content
			}
		}
		errs = errors.Join(errs, err)
	}
	return files, errs
}

// filesAfterSteps returns the files that a node's folder will have after the planned writes. before is what it has
// now.
func (p *plan) filesAfterSteps(n Node, before map[string][]byte) map[string][]byte {
	files := maps.Clone(before)
	for _, s := range p.steps {
		// A step without content retires a file, and is ignored here.
		if path.Dir(s.name) == n.folder() && s.content != nil {
			files[path.Base(s.name)] = s.content
		}
	}
	return files
}

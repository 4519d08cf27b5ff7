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

// Limits of one node's folder.
const (
	maxFiles     = 64
	maxFileBytes = 16 << 20
)

// A Folder is the files of one node, by their names.
type Folder struct {
	Node
	Files map[string][]byte
}

// An Export is the folders as a push installs them. Other commands in the directory wait until it is closed.
type Export struct {
	Folders  []Folder
	Warnings []string

	plan   *plan
	unlock func() error
}

// Export brings the folders up to date, as any command does, and reads them. A dry run writes nothing.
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

func (e *Export) read() error {
	p := e.plan
	if err := p.prepare(func(*plan) error { return nil }); err != nil {
		return err
	}
	if len(p.steps) == 0 { // the operator may have edited a file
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
			// The shell empties the file before a repeated 'auth add' fails. The machine may still have the token.
			p.warn("%s is empty, so it is left out: delete it, or fill it with 'fencepost auth rotate'", p.path(path.Join(n.folder(), backupTokenFile)))
			delete(files, backupTokenFile)
		}
		e.Folders = append(e.Folders, Folder{n, p.filesAfterSteps(n, files)})
	}
	e.Warnings = p.report.Warnings
	return nil
}

// Close lets other commands use the directory.
func (e *Export) Close() error { return e.unlock() }

// Path is where a file of the directory is.
func (e *Export) Path(name string) string { return e.plan.path(name) }

// Origin says whether a node's file has ever had the content with this checksum, and when that
// was replaced. The time is zero for the current content.
func (e *Export) Origin(node, file, checksum string) (replaced time.Time, known bool) {
	replaced, known = e.plan.history.Nodes[node][file][checksum]
	return replaced, known
}

// Remember adds a content to the history of a node's file, as one that may be installed until
// that time. It is for the intermediate steps of a rotation.
func (e *Export) Remember(node, file string, content []byte, until time.Time) error {
	e.plan.history.of(node, file)[Checksum(content)] = until.UTC()
	return e.saveHistory()
}

// Cluster is the id that a push has last seen the nodes have; "": none has seen any.
func (e *Export) Cluster() string { return e.plan.history.Cluster }

// SetCluster saves that id.
func (e *Export) SetCluster(id string) error {
	e.plan.history.Cluster = id
	return e.saveHistory()
}

func (e *Export) saveHistory() error {
	return replace(e.Path(historyFile), e.plan.history.encode(), secretFile)
}

// readFolder leaves out folders, such as a data directory, and hidden and temporary files. With an
// error, it returns the files that it could read.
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
		case err != nil, !info.Mode().IsRegular():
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
		if path.Dir(s.name) == n.folder() && s.content != nil {
			files[path.Base(s.name)] = s.content
		}
	}
	return files
}

// Package setup writes the files of a secure cluster, for 'fencepost init':
//
//	cluster.yaml   the nodes, and which CAs are in use
//	auth.yaml      the permissions
//	history.json   checksums of the files that the folders have had
//	ca/            the CAs' keys and certificates
//	nodes/NAME/    all that one node needs
//	admin/         an admin's client configuration
//	retired/       keys and folders that are no longer in use
//
// Every command changes cluster.yaml, and then makes the other files agree with it. So any
// command finishes an interrupted one. All is checked and prepared before the first write.
package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/internal/yamlindent"
)

const (
	// DefaultPath is the directory if none is named, and the working directory is not one.
	DefaultPath = "fencepost-cluster"

	stateFile    = "cluster.yaml"
	stateHeading = "# Written by 'fencepost init'. Change it with the commands in 'fencepost init --help'.\n"
)

// A Directory has the files of one cluster.
type Directory struct {
	Path     string         // "": the one that the working directory belongs to, or else DefaultPath
	ValidFor time.Duration  // of the nodes' certificates
	Config   string         // the command's configuration file, which may be that of a cluster's admin
	Program  *cobra.Command // its flags say which settings are files or addresses

	AddNames, RemoveNames []string // extra names of all certificates
}

// state is what stateFile says.
type state struct {
	Nodes   []Node `yaml:"nodes"`
	Trusted []int  `yaml:"trusted_cas,flow"` // their numbers, ascending; two while one replaces the other
	Issuer  int    `yaml:"issuing_ca"`
	// HandedOut has the checksums that a copy of the permissions may have if nobody has edited it.
	HandedOut []string `yaml:"permissions_sha256"`
	// ExtraNames are in all certificates. Versions up to 0.2.0 would drop them, and refuse the file if it has any.
	ExtraNames []string `yaml:"extra_names,omitempty,flow"`
}

// Create sets up a new cluster. For one that exists it only completes and updates the folders,
// and the nodes may be left out.
func (d Directory) Create(args []string) (*Report, error) {
	if len(args) == 0 {
		return d.update(func(*plan) error { return nil })
	}
	nodes, err := parseNodes(args, nil)
	if err == nil {
		err = checkNodes(nodes)
	}
	if err == nil {
		_, err = parseExtraNames(d.AddNames)
	}
	if err != nil {
		return nil, exit.UsageError(err)
	}
	if err := os.MkdirAll(d.path(), privateFolder); err != nil {
		return nil, err
	}
	return d.run(func(p *plan) error { return p.create(nodes) })
}

// Add adds nodes. It is no error if they are there already.
func (d Directory) Add(args []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.add(args) })
}

// Move gives nodes new addresses.
func (d Directory) Move(args []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.move(args) })
}

// Remove retires the folders of nodes.
func (d Directory) Remove(names []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.remove(words(names)) })
}

// Renew issues new certificates for the keys that all nodes have.
func (d Directory) Renew() (*Report, error) {
	return d.update(func(p *plan) error { p.renew = true; return nil })
}

// NewCA makes new CAs, and has all trust them beside the old ones.
func (d Directory) NewCA() (*Report, error) { return d.update((*plan).newCA) }

// UseCA gives all nodes new keys, and certificates from the new CAs.
func (d Directory) UseCA() (*Report, error) { return d.update((*plan).useCA) }

// DropCA ends the trust in the old CAs.
func (d Directory) DropCA() (*Report, error) { return d.update((*plan).dropCA) }

// update is run for a cluster that exists.
func (d Directory) update(change func(*plan) error) (*Report, error) {
	if err := d.mustExist(); err != nil {
		return nil, err
	}
	return d.run(change)
}

func (d Directory) mustExist() error {
	if _, err := os.Stat(filepath.Join(d.path(), stateFile)); errors.Is(err, fs.ErrNotExist) {
		return exit.UsageError(d.noCluster())
	}
	return nil
}

// configure gives a plan the settings that all commands have.
func (d Directory) configure(p *plan) error {
	p.validFor = d.ValidFor
	p.program = d.Program
	if other := clusterOf(d.Config); d.Path == "" && !p.first && other != "" && !sameFile(other, p.dir) {
		p.warn("this command works on %s, but your configuration file is of the cluster in %s", p.dir, other)
	}
	return p.changeExtraNames(d.AddNames, d.RemoveNames)
}

func (d Directory) run(change func(*plan) error) (*Report, error) {
	p, unlock, err := open(d.path())
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := d.configure(p); err != nil {
		return nil, err
	}
	if err := p.prepare(change); err != nil {
		return nil, err
	}
	if err := p.apply(); err != nil {
		return nil, fmt.Errorf("%w; repeat the command to finish", err)
	}
	return p.finishReport(), nil
}

// open waits for other commands in the directory, and begins a plan from its state.
func open(dir string) (p *plan, unlock func() error, err error) {
	lock, err := os.Open(dir)
	if err != nil {
		return nil, nil, err
	}
	p = &plan{changes: changes{dir: dir}}
	if err = datadir.Lock(lock, datadir.Exclusive); err != nil {
		err = fmt.Errorf("lock %s: %w", dir, err)
	} else {
		p.now = time.Now()
		err = p.loadState()
	}
	if err != nil {
		lock.Close()
		return nil, nil, err
	}
	return p, lock.Close, nil
}

func (p *plan) loadState() error {
	text, err := p.read(stateFile)
	if p.first = text == nil; p.first {
		return err
	}
	p.warnOfInvisible(stateFile, text)
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err = d.Decode(&p.state); err == nil {
		err = checkNodes(p.Nodes)
	}
	if err == nil && (!slices.Contains(p.Trusted, p.Issuer) || !slices.IsSorted(p.Trusted)) {
		err = errors.New("trusted_cas must be ascending, and include issuing_ca")
	}
	if err != nil {
		return fmt.Errorf("%s is damaged, or not from 'fencepost init': %w", p.path(stateFile), yamlindent.Explain(text, err))
	}
	return nil
}

func (p *plan) saveState() error {
	text, err := encode(p.state)
	if err != nil {
		return err
	}
	return p.write(stateFile, append([]byte(stateHeading), text...), publicFile)
}

func encode(v any) ([]byte, error) {
	var text bytes.Buffer
	e := yaml.NewEncoder(&text)
	e.SetIndent(2)
	err := errors.Join(e.Encode(v), e.Close())
	return text.Bytes(), err
}

// Package setup writes the files of a secure cluster, for 'fencepost init'. They are all in one directory on the
// operator's machine, the cluster directory:
//
//	cluster.yaml   the nodes, and which CAs are in use
//	auth.yaml      the permissions
//	history.json   checksums of the files that the folders have had
//	ca/            the CAs' keys and certificates
//	nodes/NAME/    all that one node needs
//	admin/         an admin's client configuration
//	retired/       keys and folders that are no longer in use
//
// A node's folder is nodes/NAME. It is copied to the node's machine by hand, or by a push ('fencepost init push',
// package push). To retire a file means to move it to retired/. The state is the content of cluster.yaml. Extra names
// are host names or IP addresses that every node's certificates cover, in addition to the node's own host.
//
// Every subcommand changes the state, and then makes the other files agree with it. So any subcommand finishes the
// work of an interrupted one. A subcommand first checks everything and lists its changes in a plan (plan.go), and
// only then writes.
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
	// DefaultPath is the cluster directory if the user names none, and the working directory belongs to none.
	DefaultPath = "fencepost-cluster"

	stateFile    = "cluster.yaml"
	stateHeading = "# Written by 'fencepost init'. Change it with the commands in 'fencepost init --help'.\n"
)

// A Directory is a cluster directory, together with the options that all subcommands of 'fencepost init' share. Most
// of its exported methods implement one subcommand each.
type Directory struct {
	Path     string         // if empty, the cluster directory is found from the working directory, or is DefaultPath
	ValidFor time.Duration  // how long new node certificates are valid
	Config   string         // the path of the user's configuration file, which may be in a cluster's admin folder
	Program  *cobra.Command // the root command, whose flags show which settings are file names or listen addresses

	AddNames, RemoveNames []string // extra names to add to, or remove from, all certificates
}

// state is the content of stateFile. CAs are numbered from 1, and each number stands for a pair of CAs: one for the
// API and one for Raft.
type state struct {
	Nodes      []Node `yaml:"nodes"`
	TrustedCAs []int  `yaml:"trusted_cas,flow"` // ascending CA numbers; two while a CA is being replaced
	IssuingCA  int    `yaml:"issuing_ca"`       // the number of the CAs that sign node certificates
	// CopiedChecksums lists the checksums of the versions of auth.yaml that init has copied into the nodes' folders,
	// and that may still be there. A copy with another checksum was edited by hand.
	CopiedChecksums []string `yaml:"permissions_sha256"`
	// ExtraNames lists the extra names. Versions up to 0.2.0 don't know this field, and refuse a file that has it. That
	// is wanted, because they would issue certificates without the names. If the list is empty, the field is omitted,
	// so those versions can read the file.
	ExtraNames []string `yaml:"extra_names,omitempty,flow"`
}

// Create sets up a new cluster with the nodes in args, each as [NAME=]HOST[:PORT[:RAFT-PORT]]. If the cluster exists,
// Create only completes and updates the folders, and args may be empty.
func (d Directory) Create(args []string) (*Report, error) {
	if len(args) == 0 {
		return d.update(keepState)
	}
	var noKnownNodes []Node
	nodes, err := parseNodes(args, noKnownNodes)
	if err == nil {
		err = checkNodes(nodes)
	}
	if err == nil {
		_, err = parseExtraNames(d.AddNames)
	}
	if err != nil {
		return nil, exit.UsageError(err)
	}
	if err := os.MkdirAll(d.path(), privateFolderMode); err != nil {
		return nil, err
	}
	return d.run(func(p *plan) error { return p.create(nodes) })
}

// Add adds nodes. Adding a node that is already listed is not an error.
func (d Directory) Add(args []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.add(args) })
}

// Move gives nodes new addresses.
func (d Directory) Move(args []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.move(args) })
}

// Remove removes nodes from the state, and retires their folders. Each argument may be a list of names.
func (d Directory) Remove(names []string) (*Report, error) {
	return d.update(func(p *plan) error { return p.remove(splitLists(names)) })
}

// Renew issues new certificates for all nodes. The nodes keep their private keys.
func (d Directory) Renew() (*Report, error) {
	return d.update(func(p *plan) error { p.renew = true; return nil })
}

// NewCA is step 1 of replacing the CAs. It creates new CAs, which are trusted in addition to the old ones.
func (d Directory) NewCA() (*Report, error) { return d.update((*plan).newCA) }

// UseCA is step 2. It gives all nodes new private keys, and certificates from the new CAs.
func (d Directory) UseCA() (*Report, error) { return d.update((*plan).useCA) }

// DropCA is step 3. It removes the old CAs from the trusted ones.
func (d Directory) DropCA() (*Report, error) { return d.update((*plan).dropCA) }

// update is like run, but fails if the directory has no cluster yet.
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

// configure applies the shared options to a plan. It also warns if the user may mean another cluster than the one in
// p.dir, the directory that was found.
func (d Directory) configure(p *plan) error {
	p.certLifetime = d.ValidFor
	p.program = d.Program
	// Warn if the user has named no directory, the cluster is not new, and the user's configuration file lies in the
	// admin folder of another cluster directory.
	if other := clusterOf(d.Config); d.Path == "" && !p.isNewCluster && other != "" && !sameFile(other, p.dir) {
		p.warn("this command works on %s, but your configuration file is of the cluster in %s", p.dir, other)
	}
	return p.changeExtraNames(d.AddNames, d.RemoveNames)
}

// run carries out a subcommand. It locks the directory, lets change modify the state, plans the changes of files that
// follow from the new state, and applies them.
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

// open locks the directory, waiting for other subcommands to finish, and returns a new plan with the saved state.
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

// loadState reads and validates stateFile into p.state, which a plan embeds. If the file does not exist, it sets
// p.isNewCluster.
func (p *plan) loadState() error {
	text, err := p.read(stateFile) // nil if the file does not exist
	p.isNewCluster = text == nil
	if p.isNewCluster {
		return err
	}
	p.warnOfInvisibleCharacters(stateFile, text)
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err = d.Decode(&p.state); err == nil {
		err = checkNodes(p.Nodes)
	}
	if err == nil && (!slices.Contains(p.TrustedCAs, p.IssuingCA) || !slices.IsSorted(p.TrustedCAs)) {
		err = errors.New("trusted_cas must be ascending, and include issuing_ca")
	}
	if err != nil {
		return fmt.Errorf("%s is damaged, or not from 'fencepost init': %w", p.path(stateFile), yamlindent.Explain(text, err))
	}
	return nil
}

// planSaveState plans to write the state, as it is now, to stateFile.
func (p *plan) planSaveState() error {
	text, err := encode(p.state)
	if err != nil {
		return err
	}
	return p.planWrite(stateFile, append([]byte(stateHeading), text...), publicFileMode)
}

// encode returns v as YAML.
func encode(v any) ([]byte, error) {
	var text bytes.Buffer
	e := yaml.NewEncoder(&text)
	e.SetIndent(2)
	err := errors.Join(e.Encode(v), e.Close())
	return text.Bytes(), err
}

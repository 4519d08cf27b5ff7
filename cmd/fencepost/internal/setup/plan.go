package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/exit"
)

// A plan holds the state that a subcommand wants, and the changes of files that lead to that state. Each subcommand
// first modifies the state, most with a method in this file, such as add or newCA. Then prepare derives the changes.
//
// CAs are numbered from 1, and each number stands for a pair: one CA for the API, and one for Raft.
type plan struct {
	state
	changes
	report  Report         // what the subcommand prints; report.Next is its advice on what to do next
	history history        // the content of history.json
	program *cobra.Command // the root command, whose flags show which settings are file names or listen addresses

	certLifetime time.Duration // how long new node certificates are valid
	isNewCluster bool          // there is no stateFile yet
	renew        bool          // issue all node certificates again, even those that are still good
	addedCA      int           // the number of the CAs that this subcommand creates, or 0 if it creates none

	removedNames []string // the extra names that this subcommand removes from the certificates
}

// prepare calls change to modify the state, and then plans all steps that make the files agree with the new state. A
// step is the change of one file.
//
// The order of the steps matters. Files that can't be derived from others, such as the CAs, are written before the
// state that refers to them. So an interruption never leaves a state that refers to a missing file. If such a file is
// missing, it must have been lost, and that is reported instead of silently creating a new one.
func (p *plan) prepare(change func(*plan) error) error {
	if err := change(p); err != nil {
		return err
	}
	if err := checkNodes(p.Nodes); err != nil {
		return exit.UsageError(err)
	}
	api, err := p.loadPortCAs("api")
	if err != nil {
		return err
	}
	raft, err := p.loadPortCAs("raft")
	if err != nil {
		return err
	}
	if err := p.saveStateAndPermissions(); err != nil {
		return err
	}
	for _, n := range p.Nodes {
		apiExpiry, errAPI := p.planTLSFiles(n, api)
		raftExpiry, errRaft := p.planTLSFiles(n, raft)
		if err := errors.Join(errAPI, errRaft, p.configureBackup(n), p.configureNode(n)); err != nil {
			return err
		}
		p.reportNode(n, slices.MinFunc([]time.Time{apiExpiry, raftExpiry}, time.Time.Compare))
	}
	p.retireDroppedCAs()
	// The admin's folder gets the API's CA certificates, and a client configuration.
	err = errors.Join(p.planWrite(path.Join(adminFolder, api.bundleFile()), api.bundle, publicFileMode), p.configureAdmin())
	if err != nil || len(p.steps) == 0 {
		return err
	}
	return p.recordHistory()
}

// keepState is the change of a subcommand that only makes the files agree with the state.
func keepState(*plan) error { return nil }

// create sets the state of a new cluster. If the cluster exists, create only checks that it has these nodes.
func (p *plan) create(nodes []Node) error {
	if !p.isNewCluster {
		for _, n := range nodes {
			if !slices.Contains(p.Nodes, n) {
				return fmt.Errorf("%s has a cluster already, without %s: change it with 'fencepost init add' or 'fencepost init move', or choose another --dir", p.dir, n)
			}
		}
		return nil
	}
	const firstCA = 1
	p.Nodes = nodes
	p.TrustedCAs = []int{firstCA}
	p.IssuingCA = firstCA
	p.addedCA = firstCA
	if len(nodes) != 3 && len(nodes) != 5 {
		p.warn("a cluster should have 3 or 5 nodes, and this one has %d: it survives %d failures", len(nodes), (len(nodes)-1)/2)
	}
	err := p.mustNotExist(path.Join(adminFolder, configFile))
	for _, n := range nodes {
		err = errors.Join(err, p.mustNotExist(n.folder()))
	}
	return err
}

// mustNotExist returns an error if a file or folder exists. It keeps init from changing files that it did not write.
func (p *plan) mustNotExist(name string) error {
	_, err := os.Lstat(p.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return fmt.Errorf("%s exists, but no %s lists it: move it away, or choose another --dir", p.path(name), stateFile)
}

// add adds the nodes in args to the state. A node that is already there, with the same addresses, is skipped.
func (p *plan) add(args []string) error {
	nodes, err := parseNodes(args, p.Nodes)
	if err != nil {
		return exit.UsageError(err)
	}
	for _, n := range nodes {
		switch i := indexOf(p.Nodes, n.Name); {
		case i < 0:
			if err := p.mustNotExist(n.folder()); err != nil {
				return err
			}
			p.Nodes = append(p.Nodes, n)
		case p.Nodes[i] != n:
			return fmt.Errorf("there is a node %s already: choose another name, or change its address with 'fencepost init move'", p.Nodes[i])
		}
	}
	p.report.Next = "Install the folders, and start the new node, which joins by itself: " + initCommand(p.dir, "push --start")
	return nil
}

// move gives nodes of the state the new addresses in args.
func (p *plan) move(args []string) error {
	nodes, err := parseNodes(args, p.Nodes)
	if err == nil {
		err = checkNodes(nodes)
	}
	if err != nil {
		return exit.UsageError(err)
	}
	for _, n := range nodes {
		i := indexOf(p.Nodes, n.Name)
		if i < 0 {
			return fmt.Errorf("%s has no node %q: write NAME=ADDRESS, with the name that the node has", p.path(stateFile), n.Name)
		}
		n.Name = p.Nodes[i].Name // indexOf ignores case, so keep the name's original spelling
		p.Nodes[i] = n
	}
	p.report.Next = "Stop the nodes that move. Each needs its data directory, and that must never be started twice.\n" +
		"Then install the folders, and start those nodes again: " + initCommand(p.dir, "push --start")
	return nil
}

// remove removes nodes from the state, and retires their folders. A node that was removed earlier is not an error, so
// the subcommand can be repeated.
func (p *plan) remove(names []string) error {
	if len(names) == 0 {
		return exit.UsageError(errors.New("NAME is empty"))
	}
	for _, name := range names {
		if i := indexOf(p.Nodes, name); i >= 0 {
			p.planRetire(p.Nodes[i].folder())
			p.Nodes = slices.Delete(p.Nodes, i, i+1)
		} else if checkName(name) != nil || !p.wasRetired(path.Join(nodesFolder, name, configFile)) {
			// The name is not in the state, and retired/ has no folder of such a node either.
			return fmt.Errorf("%s has no node %q", p.path(stateFile), name)
		}
	}
	p.report.Next = "This has changed only files: 'fencepost cluster remove' takes a node out of the running cluster.\n" + p.pushHint()
	return nil
}

// newCA is step 1 of replacing the CAs: it adds new CAs to the trusted ones. Repeating it before step 2 changes
// nothing.
func (p *plan) newCA() error {
	if len(p.TrustedCAs) == 1 {
		p.addedCA = p.IssuingCA + 1
		p.TrustedCAs = append(p.TrustedCAs, p.addedCA)
	} else if p.IssuingCA == slices.Max(p.TrustedCAs) {
		// Two CAs are trusted, and the newer one issues the certificates, so step 2 has been done.
		return errors.New("the CA is being replaced already: finish with 'fencepost init ca drop' first")
	}
	return nil
}

// useCA is step 2: it makes the new CAs the issuers of the nodes' certificates.
func (p *plan) useCA() error {
	if len(p.TrustedCAs) == 1 {
		return errors.New("there is no new CA: run 'fencepost init ca new' first")
	}
	p.IssuingCA = slices.Max(p.TrustedCAs)
	return nil
}

// dropCA is step 3: it stops trusting the old CAs.
func (p *plan) dropCA() error {
	if p.IssuingCA != slices.Max(p.TrustedCAs) {
		return errors.New("the nodes' certificates are still from the old CA: run 'fencepost init ca use' first")
	}
	p.TrustedCAs = []int{p.IssuingCA}
	p.report.Next = p.pushHint() + "\nThen copy " + p.clientCA() + " to all clients."
	return nil
}

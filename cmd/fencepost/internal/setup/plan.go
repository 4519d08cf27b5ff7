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

// A plan is the state that a command wants, and the changes of files that lead there.
type plan struct {
	state
	changes
	report  Report
	history history
	program *cobra.Command

	validFor time.Duration
	first    bool // there is no stateFile yet
	renew    bool // also certificates that are in order are issued anew
	addedCA  int  // the number of the CAs that this command makes; 0: none

	removedNames []string // extra names that this command takes out of the certificates
}

// prepare lists the changes. What can't be derived from other files comes before the state that
// refers to it. So if such a file is missing later, it is lost, and is never silently made anew.
func (p *plan) prepare(change func(*plan) error) error {
	if err := change(p); err != nil {
		return err
	}
	if err := checkNodes(p.Nodes); err != nil {
		return exit.UsageError(err)
	}
	api, err := p.loadTrust("api")
	if err != nil {
		return err
	}
	raft, err := p.loadTrust("raft")
	if err != nil {
		return err
	}
	if err := p.saveStateAndPermissions(); err != nil {
		return err
	}
	for _, n := range p.Nodes {
		// certify plans the node's TLS files for one port. configureBackup and configureNode plan its YAML files.
		apiExpiry, errAPI := p.certify(n, api)
		raftExpiry, errRaft := p.certify(n, raft)
		if err := errors.Join(errAPI, errRaft, p.configureBackup(n), p.configureNode(n)); err != nil {
			return err
		}
		p.reportNode(n, slices.MinFunc([]time.Time{apiExpiry, raftExpiry}, time.Time.Compare))
	}
	p.retireDroppedCAs()
	err = errors.Join(p.write(path.Join(adminFolder, api.bundleFile()), api.bundle, publicFile), p.configureAdmin())
	if err != nil || len(p.steps) == 0 {
		return err
	}
	return p.recordHistory()
}

func (p *plan) create(nodes []Node) error {
	if !p.first {
		for _, n := range nodes {
			if !slices.Contains(p.Nodes, n) {
				return fmt.Errorf("%s has a cluster already, without %s: change it with 'fencepost init add' or 'fencepost init move', or choose another --dir", p.dir, n)
			}
		}
		return nil
	}
	p.Nodes, p.Trusted, p.Issuer, p.addedCA = nodes, []int{1}, 1, 1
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
		n.Name = p.Nodes[i].Name
		p.Nodes[i] = n
	}
	p.report.Next = "Stop the nodes that move. Each needs its data directory, and that must never be started twice.\n" +
		"Then install the folders, and start those nodes again: " + initCommand(p.dir, "push --start")
	return nil
}

func (p *plan) remove(names []string) error {
	if len(names) == 0 {
		return exit.UsageError(errors.New("NAME is empty"))
	}
	for _, name := range names {
		if i := indexOf(p.Nodes, name); i >= 0 {
			p.retire(p.Nodes[i].folder())
			p.Nodes = slices.Delete(p.Nodes, i, i+1)
		} else if checkName(name) != nil || !p.wasRetired(path.Join(nodesFolder, name, configFile)) {
			return fmt.Errorf("%s has no node %q", p.path(stateFile), name)
		}
	}
	p.report.Next = "This has changed only files: 'fencepost cluster remove' takes a node out of the running cluster.\n" + p.pushHint()
	return nil
}

func (p *plan) newCA() error {
	if len(p.Trusted) == 1 {
		p.addedCA = p.Issuer + 1
		p.Trusted = append(p.Trusted, p.addedCA)
	} else if p.Issuer == slices.Max(p.Trusted) {
		return errors.New("the CA is being replaced already: finish with 'fencepost init ca drop' first")
	}
	return nil
}

func (p *plan) useCA() error {
	if len(p.Trusted) == 1 {
		return errors.New("there is no new CA: run 'fencepost init ca new' first")
	}
	p.Issuer = slices.Max(p.Trusted)
	return nil
}

func (p *plan) dropCA() error {
	if p.Issuer != slices.Max(p.Trusted) {
		return errors.New("the nodes' certificates are still from the old CA: run 'fencepost init ca use' first")
	}
	p.Trusted = []int{p.Issuer}
	p.report.Next = p.pushHint() + "\nThen copy " + p.clientCA() + " to all clients."
	return nil
}

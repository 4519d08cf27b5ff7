// Package push implements 'fencepost init push', which installs the nodes' files on their machines over ssh. Its
// words are:
//   - The cluster directory is where 'fencepost init' (package setup) keeps a cluster's files, on the operator's
//     machine. Operators may have several copies of it.
//   - A node's folder is the part of that directory with the files that the node should have.
//   - A node's machine is the host on which it runs, and its unit is the systemd service fencepost.service there.
//   - The node secret is the secret in the permissions file with which nodes authenticate to each other.
//   - A rotation replaces the CAs or the node secret in several steps, so that the nodes never lose contact.
//   - join-only is the server setting that forbids a node without data to form a new cluster.
//
// A push has these stages:
//
//  1. It opens a root shell on each machine, and locks the node's directory there (login.go, ssh.go).
//  2. It reads the machines' files (machine.go). It stops if any machine has something unexpected (refusals.go), or
//     if a node could not start with its settings (settings.go).
//  3. It installs as much as is safe (rotation.go), and waits until the nodes use the new files (observe.go). It
//     repeats such rounds until there is nothing more that it can safely install.
//  4. On request, it starts and restarts nodes (units.go).
//  5. Once the cluster has formed, it turns on join-only (formed.go).
package push

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/setup"
)

// maxRounds bounds the rounds of installation. It is more than the longest rotation needs: trust the new CA, use it,
// drop the old one.
const maxRounds = 8

// Options holds the command-line arguments of a push.
type Options struct {
	Nodes      []string      // the names of the nodes to change; empty means all
	Overwrite  []string      // files to replace even if they were edited on the machine, each as NODE/FILE
	NodeDir    string        // the directory on each machine in which the files are installed
	Owner      string        // the user that the node runs as, who owns the files
	Wait       time.Duration // how long to wait for a node to use its files or become ready, or for another push
	SSH        SSH           // how to log in to the machines
	Check      Check         // validates a node's settings; nil skips that
	DryRun     bool
	Start      bool // start the nodes that are stopped
	NewCluster bool // let Start form a new, empty cluster, although these nodes have had one before
	Restart    bool // restart the nodes whose settings have changed
}

// A node is one node's folder, and what the push knows about its machine.
type node struct {
	setup.Folder          // the node's Name and address, and in Files the contents of its folder, by file name
	selected     bool     // the user wants this node changed; the others are only inspected
	session      *session // nil if ssh could not connect
	machine      machine  // what the push has found on the machine: its files, the node's data and its unit
	failure      error    // the error after which the push has abandoned this node, or nil

	running bool
	status  *cluster.PeerStatus // nil if the node has not answered
	// filesUnconfirmed is the reason why a running node is not known to use the files on its machine. It is nil if the
	// node uses them, or is stopped.
	filesUnconfirmed error

	// configWithoutJoinOnly is nil, except with --new-cluster while no cluster exists. It is then the folder's
	// configuration with join-only removed, and is installed in place of the folder's, so that the nodes can form a
	// cluster.
	configWithoutJoinOnly []byte

	outcome
}

// outcome records what the push has done with a node, for the report.
type outcome struct {
	installed       []string // the names of the files that were installed
	overwritten     []string // the names of the files with a conflict that --overwrite allows the push to replace
	heldBackNotes   []string // messages that explain why a rotation holds back some of the folder's files
	joinOnlyWarning string   // a message that explains why the machine or the folder lacks join-only, or ""
	unitAction      string   // "started", "restarted" or ""
	unitFailure     error    // why the node was not started or restarted as requested, or is not ready afterwards
}

// neverInstalled reports whether no folder has been installed on the node's machine yet.
func (n *node) neverInstalled() bool {
	return n.onMachine(permissionsFile) == nil && n.onMachine("raft.crt") == nil
}

// A push is one run of 'fencepost init push'.
type push struct {
	Options
	export *setup.Export // the cluster directory, which stays locked during the push
	nodes  []*node
}

// Run pushes the folders of export. An error with exit code 1 (refused) or 2 (wrong usage) means that no machine was
// changed. Problems of single nodes are in the report.
func Run(ctx context.Context, export *setup.Export, o Options) (*Report, error) {
	p := &push{Options: o, export: export}
	if err := p.selectNodes(); err != nil {
		return nil, exit.UsageError(err)
	}
	defer inParallel(p.nodes, func(n *node) {
		if n.session != nil {
			n.session.close()
		}
	})
	p.SSH.login(ctx, p.nodes)
	if err := p.lock(); err != nil {
		return nil, err
	}
	inParallel(p.withoutFailure(), func(n *node) { n.failure = n.inspect() })
	if err := p.checkMachines(); err != nil {
		return nil, err
	}
	// Find out which nodes run, and whether they use the files on their machines.
	inParallel(p.withoutFailure(), func(n *node) { n.observe(ctx) })
	// If the cluster has formed, turn on join-only in the folders.
	if err := p.planJoinOnly(); err != nil {
		return nil, err
	}
	if err := p.checkSettings(); err != nil {
		return nil, err
	}
	if err := p.refuseToReplaceCluster(); err != nil {
		return nil, err
	}
	err := p.installInRounds(ctx)
	if err == nil {
		p.restartNodes(ctx)
		p.startNodes(ctx)
		err = p.installJoinOnlyIfFormed(ctx)
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		return nil, exit.With(exit.Unavailable, fmt.Errorf("%w; some machines may have their files already: repeat the command to finish", err))
	}
	return p.report(), nil
}

// selectNodes fills p.nodes, marks the nodes that the user has selected, and validates the options.
func (p *push) selectNodes() error {
	var files []string
	for _, folder := range p.export.Folders {
		named := slices.ContainsFunc(p.Nodes, func(name string) bool { return strings.EqualFold(name, folder.Name) })
		p.nodes = append(p.nodes, &node{Folder: folder, selected: named || len(p.Nodes) == 0})
		for name := range folder.Files {
			files = append(files, folder.Name+"/"+name)
		}
	}
	for _, name := range p.Nodes {
		if p.named(name) == nil {
			return fmt.Errorf("%s has no node %q", p.export.Path(""), name)
		}
	}
	for _, file := range p.Overwrite {
		if !slices.Contains(files, file) {
			return fmt.Errorf("--overwrite %q is no file of a node: write NODE/FILE, such as %s/%s", file, p.nodes[0].Name, permissionsFile)
		}
	}
	switch {
	case p.NodeDir == "" || p.Owner == "":
		return errors.New("--node-dir and --owner must not be empty")
	case p.NewCluster && !p.Start:
		return errors.New("--new-cluster needs --start")
	}
	return nil
}

// named returns the node with this name, ignoring case, or nil.
func (p *push) named(name string) *node {
	for _, n := range p.nodes {
		if strings.EqualFold(n.Name, name) {
			return n
		}
	}
	return nil
}

func (p *push) where(keep func(*node) bool) []*node {
	return slices.DeleteFunc(slices.Clone(p.nodes), func(n *node) bool { return !keep(n) })
}

// withoutFailure returns the nodes for which nothing has failed so far.
func (p *push) withoutFailure() []*node {
	return p.where(func(n *node) bool { return n.failure == nil })
}

// changeable returns the selected nodes for which nothing has failed so far.
func (p *push) changeable() []*node {
	return p.where(func(n *node) bool { return n.failure == nil && n.selected })
}

func inParallel(nodes []*node, do func(*node)) {
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() { do(n) })
	}
	wg.Wait()
}

// lock enters the node's directory on each machine, and locks it against other pushes. It locks in the order of the
// nodes' names, so that two concurrent pushes can't deadlock.
func (p *push) lock() error {
	inParallel(p.withoutFailure(), func(n *node) { n.failure = n.enter(p.NodeDir, p.Owner) })
	nodes := p.withoutFailure()
	slices.SortFunc(nodes, func(a, b *node) int { return strings.Compare(a.Name, b.Name) })
	// The wait for another push's lock stays well below callTimeout, after which a call that has not returned kills
	// the ssh session.
	waitSeconds := strconv.FormatFloat(min(p.Wait, callTimeout/2).Seconds(), 'f', 3, 64)
	for i, n := range nodes {
		sharesDirectory := func(o *node) bool { return o.machine.directoryID == n.machine.directoryID }
		if j := slices.IndexFunc(nodes[:i], sharesDirectory); j >= 0 {
			return fmt.Errorf("no machine was changed: ssh leads to the same machine for %s and %s, and one directory can't have both folders", nodes[j].Name, n.Name)
		}
		if _, err := n.session.call(command("lock", waitSeconds)); err != nil {
			return exit.With(exit.Unavailable, fmt.Errorf("no machine was changed: %s: %w", n.Name, err))
		}
	}
	return nil
}

// installInRounds installs the folders. Each round installs what is safe now, and waits until the nodes use it, which
// may make the next step of a rotation safe. A dry run only simulates the rounds.
func (p *push) installInRounds(ctx context.Context) error {
	trustsAPICA := func(n *node) bool {
		return issuerOf(n.Files["api.crt"], certificatesIn(n.onMachine("api-ca.crt"))) != nil
	}
	// If no machine trusts the API's CA yet, the clients probably don't either. So this push then leaves the old API
	// certificates in use.
	apiCAIsNew := !slices.ContainsFunc(p.withoutFailure(), trustsAPICA)
	for round := 0; round < maxRounds && ctx.Err() == nil; round++ {
		changes := p.planRound(apiCAIsNew)
		if len(changes) == 0 && round > 0 {
			break
		}
		if p.DryRun {
			for n, files := range changes {
				n.recordInstalled(files)
				n.filesUnconfirmed = nil
			}
			continue
		}
		// A rotation installs intermediate files, which differ from the folder's. Record them in the history first,
		// with the latest time at which a machine may write them. If this push is interrupted, that is when the ssh
		// session times out (sessionTimeout). After the round, the time is corrected to the present.
		if err := p.rememberIntermediate(changes, time.Now().Add(sessionTimeout)); err != nil {
			return err
		}
		inParallel(p.withoutFailure(), func(n *node) {
			awaitsEarlierFiles := round == 0 && n.selected && n.filesUnconfirmed != nil
			if changes[n] != nil || awaitsEarlierFiles {
				p.installAndAwait(ctx, n, changes[n])
			}
		})
		if err := p.rememberIntermediate(changes, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// planRound returns the files to install in this round, by node and file name. It omits nodes that get none.
func (p *push) planRound(apiCAIsNew bool) map[*node]map[string][]byte {
	// The survey sorts the members into two groups: those whose files in use are confirmed, and the unknown rest.
	s := &survey{unknown: p.membersWithoutFolder(), apiCAIsNew: apiCAIsNew}
	for _, n := range p.nodes {
		if n.failure != nil || n.filesUnconfirmed != nil {
			s.unknown = append(s.unknown, n.Name)
		} else if !n.neverInstalled() {
			s.confirmed = append(s.confirmed, n)
		}
	}
	changes := map[*node]map[string][]byte{}
	for _, n := range p.changeable() {
		next := s.nextStep(n)
		if n.configWithoutJoinOnly != nil {
			next.files[configFile] = n.configWithoutJoinOnly
		}
		n.heldBackNotes = slices.Compact(slices.Sorted(slices.Values(next.heldBackNotes)))
		if files := n.filesToInstall(next.files); len(files) > 0 {
			changes[n] = files
		}
	}
	return changes
}

// filesToInstall returns those of files that are missing on the machine, or have another content, owner or mode there.
// If the configuration is among them, it may add two bookkeeping files for later pushes:
//   - restartFile says that the running node needs a restart. It holds the ID of the node's listening socket, which a
//     restart changes.
//   - formerConfigFile holds the checksum and time that the configuration had before join-only was added.
func (n *node) filesToInstall(files map[string][]byte) map[string][]byte {
	changed := map[string][]byte{}
	for name, content := range files {
		f := n.machine.files[name]
		wrongAccess := !f.notRegular && (f.ownerID != n.machine.ownerID || f.mode != modeOf(name))
		if f.checksum != setup.Checksum(content) || wrongAccess {
			changed[name] = content
		}
	}
	if config, changes := changed[configFile]; changes && n.running && !sameSettings(n.onMachine(configFile), config) {
		changed[restartFile] = []byte(n.machine.service.socket + "\n")
	}
	if note := n.formerConfigNote(changed[configFile]); note != nil {
		changed[formerConfigFile] = note
	}
	return changed
}

// installAndAwait installs files, which may be empty, and waits up to p.Wait until the node uses its machine's files.
func (p *push) installAndAwait(ctx context.Context, n *node, files map[string][]byte) {
	if len(files) > 0 {
		// Save the machine's own version of an overwritten file, unless an earlier round has already replaced it.
		keep := slices.DeleteFunc(slices.Clone(n.overwritten), func(name string) bool { return slices.Contains(n.installed, name) })
		if n.failure = n.install(files, keep); n.failure != nil {
			return
		}
		n.recordInstalled(files)
	}
	repeatUntil(ctx, p.Wait, func() bool {
		n.observe(ctx)
		return n.failure != nil || n.filesUnconfirmed == nil
	})
}

// rememberIntermediate records the intermediate files of a round in the cluster directory's history. Those are files
// that differ from the folder's, such as a bundle with both old and new CAs. Without the record, the next push would
// take them for edits on the machine. until is the latest time at which the machine may write them.
func (p *push) rememberIntermediate(changes map[*node]map[string][]byte, until time.Time) error {
	for n, files := range changes {
		for name, content := range files {
			if isBookkeepingFile(name) || slices.Equal(content, n.Files[name]) {
				continue
			}
			if err := p.export.RememberVersion(n.Name, name, content, until); err != nil {
				return err
			}
		}
	}
	return nil
}

// latestStatuses returns, for each cluster of which a member has answered, the status of the member that has applied
// the most entries. Usually there is one cluster. If there are more, their indexes don't tell which is the right one:
// an empty cluster that has formed by mistake has the greatest.
func (p *push) latestStatuses() []*cluster.PeerStatus {
	latest := map[string]*cluster.PeerStatus{} // by cluster ID
	for _, n := range p.withoutFailure() {
		s := n.status
		if s == nil || s.ClusterID == "" || s.Removed || s.ReplacedBy != "" {
			continue
		}
		if other := latest[s.ClusterID]; other == nil || s.Index > other.Index {
			latest[s.ClusterID] = s
		}
	}
	return slices.Collect(maps.Values(latest))
}

// membersWithoutFolder returns the names of the members that have no folder in the cluster directory, in order.
func (p *push) membersWithoutFolder() (names []string) {
	for _, latest := range p.latestStatuses() {
		for _, id := range latest.Members {
			name := id[:max(0, strings.LastIndex(id, "-"))] // an id is the name and a random suffix
			if p.named(name) == nil {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Package push installs the folders of package setup on their machines, for 'fencepost init push':
//
//  1. It opens a root shell on each machine, and locks the node's directory there (login.go, ssh.go).
//  2. It reads what the machines have (machine.go), and stops if any has something unexpected (refusals.go),
//     or if a node could not start with its settings (settings.go).
//  3. It installs as much as is safe (rotation.go), and waits until the nodes use it (observe.go).
//     It repeats that until no node can go further.
//  4. On request, it starts and restarts nodes (units.go).
//  5. Once the cluster has formed, it keeps empty nodes from forming another (formed.go).
package push

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/setup"
)

// maxRounds is more than the longest rotation needs: trust the new CA, use it, drop the old one.
const maxRounds = 8

// Options are what the user has asked for.
type Options struct {
	Nodes      []string // the names of those to change; empty: all
	Overwrite  []string // NODE/FILE
	NodeDir    string
	Owner      string
	Wait       time.Duration // for a node to use its files, to become ready, or for another push to end
	SSH        SSH
	Check      Check // nil: the settings are not checked
	DryRun     bool
	Start      bool
	NewCluster bool
	Restart    bool
}

// A node is one node's folder, and what the push knows about its machine.
type node struct {
	setup.Folder
	selected bool
	session  *session
	machine  machine
	failure  error // why the push has given up on it

	running bool
	askedAt time.Time           // when the node's status was last requested
	status  *cluster.PeerStatus // nil: it has not answered
	// unconfirmed is the reason why a running node is not known to use the files on its machine. It is nil if the
	// node uses them, or is stopped.
	unconfirmed error

	liftedConfig []byte // installed in place of the folder's until a new cluster has formed; usually nil

	outcome
}

// outcome is what the push has done with a node.
type outcome struct {
	installed   []string
	overwritten []string
	held        []string // why it lacks some of its folder
	unprotected string   // why its machine or its folder lacks join-only
	action      string   // started or restarted
	unitFailure error    // why it was not started or restarted as asked, or is not ready after that
}

// isNew says that the machine has never had a folder.
func (n *node) isNew() bool { return n.has(permissionsFile) == nil && n.has("raft.crt") == nil }

type push struct {
	Options
	export *setup.Export
	nodes  []*node
}

// Run pushes the folders. An error with exit code 1 or 2 means that no machine was changed.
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
	inParallel(p.reached(), func(n *node) { n.failure = n.inspect() })
	if err := p.refusal(); err != nil {
		return nil, err
	}
	inParallel(p.reached(), func(n *node) { n.observe(ctx) })
	if err := p.planJoinOnly(); err != nil {
		return nil, err
	}
	if err := p.checkSettings(); err != nil {
		return nil, err
	}
	if err := p.refusalToStart(); err != nil {
		return nil, err
	}
	err := p.installInRounds(ctx)
	if err == nil {
		p.restartNodes(ctx)
		p.startNodes(ctx)
		err = p.protectNewCluster(ctx)
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		return nil, exit.With(exit.Unavailable, fmt.Errorf("%w; some machines may have their files already: repeat the command to finish", err))
	}
	return p.report(), nil
}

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

// reached lists the nodes that the push has not given up on.
func (p *push) reached() []*node { return p.where(func(n *node) bool { return n.failure == nil }) }

// changeable lists those of them that the user wants changed.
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

// lock takes the machines' locks in the order of the names, so that of two pushes one gets all.
func (p *push) lock() error {
	inParallel(p.reached(), func(n *node) { n.failure = n.enter(p.NodeDir, p.Owner) })
	nodes := p.reached()
	slices.SortFunc(nodes, func(a, b *node) int { return strings.Compare(a.Name, b.Name) })
	seconds := strconv.FormatFloat(min(p.Wait, callLimit/2).Seconds(), 'f', 3, 64)
	for i, n := range nodes {
		// Refuse if an earlier node has the same directory on the same machine.
		if j := slices.IndexFunc(nodes[:i], func(o *node) bool { return o.machine.directoryID == n.machine.directoryID }); j >= 0 {
			return fmt.Errorf("no machine was changed: ssh leads to the same machine for %s and %s, and one directory can't have both folders", nodes[j].Name, n.Name)
		}
		if _, err := n.session.call(command("lock", seconds)); err != nil {
			return exit.With(exit.Unavailable, fmt.Errorf("no machine was changed: %s: %w", n.Name, err))
		}
	}
	return nil
}

func (p *push) installInRounds(ctx context.Context) error {
	clientsFirst := !slices.ContainsFunc(p.reached(), func(n *node) bool { return issuerOf(n.Files["api.crt"], certificatesIn(n.has("api-ca.crt"))) != nil })
	for round := 0; round < maxRounds && ctx.Err() == nil; round++ {
		changes := p.planRound(clientsFirst)
		if len(changes) == 0 && round > 0 {
			break
		}
		if p.DryRun {
			for n, files := range changes {
				n.recordInstalled(files)
				n.unconfirmed = nil
			}
			continue
		}
		// An interrupted push may still install an intermediate file, for as long as its session lasts.
		if err := p.rememberIntermediate(changes, time.Now().Add(sessionLimit)); err != nil {
			return err
		}
		inParallel(p.reached(), func(n *node) {
			// The first round also waits for selected nodes that get no files, but don't yet use those that they
			// have.
			if changes[n] != nil || round == 0 && n.selected && n.unconfirmed != nil {
				p.installAndAwait(ctx, n, changes[n])
			}
		})
		if err := p.rememberIntermediate(changes, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// planRound returns the files to install now, for the nodes that get any.
func (p *push) planRound(clientsFirst bool) map[*node]map[string][]byte {
	// The survey sorts the members into two groups: those whose files in use are confirmed, and the unknown rest.
	s := &survey{unknown: p.membersWithoutFolder(), clientsFirst: clientsFirst}
	for _, n := range p.nodes {
		if n.failure != nil || n.unconfirmed != nil {
			s.unknown = append(s.unknown, n.Name)
		} else if !n.isNew() {
			s.confirmed = append(s.confirmed, n)
		}
	}
	changes := map[*node]map[string][]byte{}
	for _, n := range p.changeable() {
		next := s.nextStep(n)
		if n.liftedConfig != nil {
			next.files[configFile] = n.liftedConfig
		}
		n.held = slices.Compact(slices.Sorted(slices.Values(next.held)))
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
//   - unprotectedFile holds the checksum and time that the configuration had before join-only was added.
func (n *node) filesToInstall(files map[string][]byte) map[string][]byte {
	changed := map[string][]byte{}
	for name, content := range files {
		f := n.machine.files[name]
		if f.checksum != setup.Checksum(content) || !f.special && (f.ownerID != n.machine.ownerID || f.mode != modeOf(name)) {
			changed[name] = content
		}
	}
	if config, changes := changed[configFile]; changes && n.running && !sameSettings(n.has(configFile), config) {
		changed[restartFile] = []byte(n.machine.service.socket + "\n")
	}
	if note := n.formerConfigNote(changed[configFile]); note != nil {
		changed[unprotectedFile] = note
	}
	return changed
}

func (p *push) installAndAwait(ctx context.Context, n *node, files map[string][]byte) {
	if len(files) > 0 {
		keep := slices.DeleteFunc(slices.Clone(n.overwritten), func(name string) bool { return slices.Contains(n.installed, name) })
		if n.failure = n.install(files, keep); n.failure != nil {
			return
		}
		n.recordInstalled(files)
	}
	repeatUntil(ctx, p.Wait, func() bool {
		n.observe(ctx)
		return n.failure != nil || n.unconfirmed == nil
	})
}

// rememberIntermediate tells the directory about files that were never in a folder, so that the next push may replace them.
func (p *push) rememberIntermediate(changes map[*node]map[string][]byte, until time.Time) error {
	for n, files := range changes {
		for name, content := range files {
			if isBookkeepingFile(name) || slices.Equal(content, n.Files[name]) {
				continue
			}
			if err := p.export.Remember(n.Name, name, content, until); err != nil {
				return err
			}
		}
	}
	return nil
}

// latestStatus is that of the member that has applied most of the log; nil: no member has answered.
func (p *push) latestStatus() (latest *cluster.PeerStatus) {
	for _, n := range p.reached() {
		if s := n.status; s != nil && s.ClusterID != "" && !s.Removed && (latest == nil || s.Index > latest.Index) {
			latest = s
		}
	}
	return latest
}

// membersWithoutFolder returns the names of the cluster's members that have no folder in the cluster directory.
func (p *push) membersWithoutFolder() (names []string) {
	if latest := p.latestStatus(); latest != nil {
		for _, id := range latest.Members {
			name := id[:max(0, strings.LastIndex(id, "-"))] // an id is the name and a random suffix
			if p.named(name) == nil {
				names = append(names, name)
			}
		}
	}
	return names
}

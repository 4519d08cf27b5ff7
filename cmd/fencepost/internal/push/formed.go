package push

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/setup"
)

// This file keeps the nodes from forming a second, empty cluster, which would lack the first cluster's keys and
// jobs' records. Once a cluster has formed, a push turns on join-only in its folders and on its machines.
//
// --new-cluster removes join-only on the machines, but not in the folders. So any later push restores the setting,
// even if this one is interrupted.

// hasData reports whether the node's data directory belongs to a cluster.
func (n *node) hasData() bool { return n.machine.data.ClusterID != "" }

// clusterExists reports whether a node that the push has reached belongs to a cluster.
func (p *push) clusterExists() bool {
	return len(p.latestStatuses()) > 0 || slices.ContainsFunc(p.withoutFailure(), (*node).hasData)
}

// hasFormed reports whether these nodes have ever formed a cluster. The cluster directory records the cluster's ID
// once a push has seen it. But this copy of the directory may lack that record, so hasFormed also looks for other
// evidence.
func (p *push) hasFormed() bool {
	hasEvidence := func(n *node) bool {
		return n.machine.strayDataDir != "" || setup.HasPushedJoinOnly(n.onMachine(configFile)) || setup.HasPushedJoinOnly(n.Files[configFile])
	}
	return p.export.ClusterID() != "" || p.clusterExists() || slices.ContainsFunc(p.withoutFailure(), hasEvidence)
}

// refuseToReplaceCluster returns an error if --start would form an empty cluster in place of a former one. That is the
// case if a cluster has formed before, all machines were reached, and none has its data. --new-cluster overrides the
// refusal.
func (p *push) refuseToReplaceCluster() error {
	if !p.Start || p.NewCluster || !p.hasFormed() || p.clusterExists() || len(p.withoutFailure()) < len(p.nodes) {
		return nil
	}
	cluster := "their former cluster"
	if id := p.export.ClusterID(); id != "" {
		cluster = "cluster " + id
	}
	elsewhere := ""
	for _, n := range p.where(func(n *node) bool { return n.machine.strayDataDir != "" }) {
		elsewhere += n.Name + " " + n.strayDataNote() + ".\n"
	}
	return fmt.Errorf("no machine was changed: none has the data of %s, so the nodes would form a new one, without keys or jobs' records.\n%s"+
		"If the nodes have moved, bring their data directories. If the data is lost, follow 'All nodes are lost' in docs/operations/lost.md", cluster, elsewhere)
}

// wouldReplaceItself reports whether starting the node's unit could replace the node's own membership. That can
// happen if the node was once started by hand, with another data directory than the unit's. The unit would then start
// empty, and join as a new member of the same name.
func (p *push) wouldReplaceItself(n *node) bool {
	if n.hasData() || n.machine.strayDataDir == "" {
		return false
	}
	if latest := p.latestStatuses(); len(latest) > 0 {
		return slices.ContainsFunc(latest, func(s *cluster.PeerStatus) bool { return slices.Contains(s.Members, n.machine.strayMemberID) })
	}
	// No member has answered, so assume that the other data is still needed, unless the user wants a new cluster.
	return !p.NewCluster
}

func (n *node) strayDataNote() string {
	return fmt.Sprintf("has data in %s, but its unit uses %s", n.machine.strayDataDir, n.machine.service.dataDir)
}

// planJoinOnly turns on join-only in the folders if the cluster has formed. If --new-cluster is given and no cluster
// exists, it also sets each node's configWithoutJoinOnly, so that the machines get a configuration without join-only.
func (p *push) planJoinOnly() error {
	formed := p.hasFormed()
	removeOnMachines := p.NewCluster && !p.clusterExists()
	for _, n := range p.nodes {
		var err error
		if formed {
			err = p.addJoinOnlyToFolder(n)
		}
		n.configWithoutJoinOnly = nil
		// A push never replaces a symbolic link, so it can't remove join-only there.
		if err == nil && removeOnMachines && !n.machine.files[configFile].notRegular {
			n.configWithoutJoinOnly, err = setup.WithoutJoinOnly(n.Files[configFile])
		}
		if err != nil {
			return fmt.Errorf("changing join-only in the %s of %s: %w", configFile, n.Name, err)
		}
	}
	return nil
}

// addJoinOnlyToFolder turns on join-only in the configuration in a node's folder, both in n.Files and on disk. The
// exception is a machine whose configuration is a symbolic link with other content. A push does not replace links, so
// the folder gets the machine's content, and n.joinOnlyWarning a message for the report.
func (p *push) addJoinOnlyToFolder(n *node) error {
	config, err := setup.WithJoinOnly(n.Files[configFile])
	machineIsKnown := n.failure == nil
	if machineIsKnown && n.machine.files[configFile].notRegular && !bytes.Equal(config, n.onMachine(configFile)) {
		n.joinOnlyWarning = "has no join-only, because its " + configFile + " is a symbolic link: add the setting there and in its folder"
		config = n.onMachine(configFile)
	}
	if err != nil || bytes.Equal(config, n.Files[configFile]) {
		return err
	}
	n.Files[configFile] = config
	if p.DryRun {
		return nil
	}
	if err := p.export.SaveConfig(n.Node, config); err != nil { // in CI, the directory may be read-only
		n.joinOnlyWarning = "join-only could not be saved in its folder, so don't copy that by hand: " + err.Error()
	}
	return nil
}

// awaitCluster waits up to p.Wait until the nodes have formed their cluster. It returns early if a node is stopped or
// has a problem.
//
// The previous stage, startNodes, waits only for the nodes that it has started itself, and that may be none. systemd
// keeps restarting a node that exits because of join-only, so the nodes may have come up as soon as the setting was
// removed.
func (p *push) awaitCluster(ctx context.Context) {
	cannotForm := func(n *node) bool {
		// The node is stopped, the push has abandoned it, it may not be using its files, or its start has failed.
		return !n.running || n.failure != nil || n.filesUnconfirmed != nil || n.unitFailure != nil
	}
	repeatUntil(ctx, p.Wait, func() bool {
		if p.clusterExists() || slices.ContainsFunc(p.nodes, cannotForm) {
			return true
		}
		inParallel(p.nodes, func(n *node) { n.observe(ctx) })
		return false
	})
}

// installJoinOnlyIfFormed is the last stage of a push. If a cluster exists, which may have formed only during this
// push, it saves the cluster's ID, and turns on join-only in the folders and on the machines.
func (p *push) installJoinOnlyIfFormed(ctx context.Context) error {
	if p.DryRun {
		return nil
	}
	if p.Start {
		p.awaitCluster(ctx)
	}
	latest := p.latestStatuses()
	if len(latest) == 0 {
		return nil
	}
	// If nodes of several clusters answer, the right one is unknown, so keep the saved ID.
	if len(latest) == 1 && latest[0].ClusterID != p.export.ClusterID() {
		if err := p.export.SetClusterID(latest[0].ClusterID); err != nil {
			return err
		}
	}
	if err := p.planJoinOnly(); err != nil {
		return err
	}
	// Install the configuration on the reached nodes that the user has selected, where it differs.
	inParallel(p.changeable(), func(n *node) {
		if files := n.filesToInstall(map[string][]byte{configFile: n.Files[configFile]}); len(files) > 0 {
			p.installAndAwait(ctx, n, files)
		}
	})
	return nil
}

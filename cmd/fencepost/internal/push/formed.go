package push

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"fencepost/cmd/fencepost/internal/setup"
)

// A second cluster would issue the first one's fencing tokens again. So once a cluster has formed,
// its folders and machines get join-only. --new-cluster lifts that on the machines alone, so that
// any later push restores it, also after an interruption.

func (n *node) hasData() bool { return n.machine.data.ClusterID != "" }

// clusterExists reports whether a node that the push has reached belongs to a cluster.
func (p *push) clusterExists() bool {
	return p.latestStatus() != nil || slices.ContainsFunc(p.reached(), (*node).hasData)
}

// hasFormed reports whether these nodes have ever had a cluster. The directory may be a copy that has never seen it.
func (p *push) hasFormed() bool {
	// Evidence is a member's data in a directory that the unit does not use (otherDataDir), or the join-only line that
	// a push adds (the "formed mark"), on the machine or in the folder.
	hasEvidence := func(n *node) bool {
		return n.machine.otherDataDir != "" || setup.HasFormedMark(n.has(configFile)) || setup.HasFormedMark(n.Files[configFile])
	}
	return p.export.Cluster() != "" || p.clusterExists() || slices.ContainsFunc(p.reached(), hasEvidence)
}

// refusalToStart keeps --start from forming an empty cluster in place of the one that the directory has had.
func (p *push) refusalToStart() error {
	if !p.Start || p.NewCluster || !p.hasFormed() || p.clusterExists() || len(p.reached()) < len(p.nodes) {
		return nil
	}
	cluster := "their former cluster"
	if id := p.export.Cluster(); id != "" {
		cluster = "cluster " + id
	}
	elsewhere := ""
	for _, n := range p.where(func(n *node) bool { return n.machine.otherDataDir != "" }) {
		elsewhere += n.Name + " " + n.otherDataNote() + ".\n"
	}
	return fmt.Errorf("no machine was changed: none has the data of %s, so the nodes would form a new one, without keys and with low fencing tokens.\n%s"+
		"If the nodes have moved, bring their data directories. If the data is lost, follow 'All nodes are lost' in docs/operations/lost.md", cluster, elsewhere)
}

// wouldReplaceItself reports whether the unit lacks data that a start by hand has left elsewhere, and that may be a member's.
func (p *push) wouldReplaceItself(n *node) bool {
	if n.hasData() || n.machine.otherDataDir == "" {
		return false
	}
	if latest := p.latestStatus(); latest != nil {
		return slices.Contains(latest.Members, n.machine.otherID)
	}
	return !p.NewCluster
}

func (n *node) otherDataNote() string {
	return fmt.Sprintf("has data in %s, but its unit uses %s", n.machine.otherDataDir, n.machine.service.dataDir)
}

// planJoinOnly puts join-only into the folders if the cluster has formed, and decides whether the machines get it.
func (p *push) planJoinOnly() error {
	formed := p.hasFormed()
	lift := p.NewCluster && !p.clusterExists()
	for _, n := range p.nodes {
		var err error
		if formed {
			err = p.protectFolder(n)
		}
		n.liftedConfig = nil
		if err == nil && lift && !n.machine.files[configFile].special {
			n.liftedConfig, err = setup.WithoutJoinOnly(n.Files[configFile])
		}
		if err != nil {
			return fmt.Errorf("changing join-only in the %s of %s: %w", configFile, n.Name, err)
		}
	}
	return nil
}

func (p *push) protectFolder(n *node) error {
	config, err := setup.WithJoinOnly(n.Files[configFile])
	switch {
	case n.failure != nil:
	case n.machine.files[configFile].special && !bytes.Equal(config, n.has(configFile)):
		n.unprotected = "has no join-only, because its " + configFile + " is a symbolic link: add the setting there and in its folder"
		config = n.has(configFile)
	case n.predatesJoinOnly():
		n.unprotected = "is too old for join-only, which keeps empty nodes from forming a new cluster: upgrade it, and push again"
		config, err = setup.WithoutJoinOnly(config)
	}
	if err != nil || bytes.Equal(config, n.Files[configFile]) {
		return err
	}
	n.Files[configFile] = config
	if p.DryRun {
		return nil
	}
	if err := p.export.SaveConfig(n.Node, config); err != nil { // a pipeline's directory may be read-only
		n.unprotected = "join-only could not be saved in its folder, so don't copy that by hand: " + err.Error()
	}
	return nil
}

// predatesJoinOnly reports whether the node would refuse to start with that setting.
func (n *node) predatesJoinOnly() bool {
	if n.machine.joinOnly != "" {
		return n.machine.joinOnly == "unsupported"
	}
	// The program may be in a container. All versions that report their voters have the setting.
	return n.status != nil && n.status.Index > 0 && !n.status.Removed && n.status.Voters == nil
}

// awaitCluster waits until running nodes have formed their cluster. systemd may have started them
// before this push could, since it keeps restarting a node that join-only stops.
func (p *push) awaitCluster(ctx context.Context) {
	cannotForm := func(n *node) bool {
		// The node is stopped, the push has abandoned it, it may not be using its files, or its start has failed.
		return !n.running || n.failure != nil || n.unconfirmed != nil || n.unitFailure != nil
	}
	repeatUntil(ctx, p.Wait, func() bool {
		if p.clusterExists() || slices.ContainsFunc(p.nodes, cannotForm) {
			return true
		}
		inParallel(p.nodes, func(n *node) { n.observe(ctx) })
		return false
	})
}

// protectNewCluster records and protects a cluster that has formed during this push.
func (p *push) protectNewCluster(ctx context.Context) error {
	if p.DryRun {
		return nil
	}
	if p.Start {
		p.awaitCluster(ctx)
	}
	latest := p.latestStatus()
	if latest == nil {
		return nil
	}
	if latest.ClusterID != p.export.Cluster() {
		if err := p.export.SetCluster(latest.ClusterID); err != nil {
			return err
		}
	}
	if err := p.planJoinOnly(); err != nil {
		return err
	}
	inParallel(p.changeable(), func(n *node) {
		if files := n.filesToInstall(map[string][]byte{configFile: n.Files[configFile]}); len(files) > 0 {
			p.installAndAwait(ctx, n, files)
		}
	})
	return nil
}

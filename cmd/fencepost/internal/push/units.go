package push

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file implements --start and --restart, through the systemd unit on each machine.
//
// Three fields of a node say what is wrong with it:
//   - failure: the error after which the push has abandoned the node.
//   - unitFailure: why it was not started or restarted, or is not ready afterwards.
//   - unconfirmed: why it is not known to use the files on its machine, although it runs.

// needsRestart reports whether the node's process was started before its settings last changed. A push that changes the
// settings writes the ID of the node's listening socket into restartFile on the machine. A restart changes that ID, so
// one is needed as long as the file still names the present socket.
func (n *node) needsRestart() bool {
	socket := n.machine.service.socket
	// If no socket is visible, as for a node in a container, the ID is empty and identifies no process. The file then
	// counts only if this very push has installed the configuration.
	identified := socket != "" || slices.Contains(n.installed, configFile)
	return n.running && identified && string(n.onMachine(restartFile)) == socket+"\n"
}

// startNodes starts the selected nodes that are stopped. It starts them concurrently, because no node becomes ready
// before a majority runs.
func (p *push) startNodes(ctx context.Context) {
	if !p.Start {
		return
	}
	stopped := slices.DeleteFunc(p.changeable(), func(n *node) bool { return n.running })
	for _, n := range stopped {
		n.unitFailure = p.whyNotStart(n)
	}
	stopped = slices.DeleteFunc(stopped, func(n *node) bool { return n.unitFailure != nil })
	formed := slices.ContainsFunc(p.withoutFailure(), (*node).hasData)
	runningAfterStart := len(stopped) + len(p.where(func(n *node) bool { return n.running }))
	// Wait for readiness only if it is possible: a new cluster needs all nodes, and an existing one needs a majority.
	canBeReady := runningAfterStart == len(p.nodes) || formed && runningAfterStart > len(p.nodes)/2
	inParallel(stopped, func(n *node) { p.runSystemctl(ctx, n, "started", canBeReady, "enable", "--now") })
}

// whyNotStart returns an error if the push can't or must not start the node.
func (p *push) whyNotStart(n *node) error {
	ofOtherCluster := func(o *node) bool {
		return o.hasData() && n.hasData() && o.machine.data.ClusterID != n.machine.data.ClusterID
	}
	switch {
	case !n.machine.service.hasUnit:
		return fmt.Errorf("was not started: the machine has no fencepost.service for %s", n.machine.directory)
	case p.wouldReplaceItself(n): // the member's data is in another directory than the unit's
		return errors.New("was not started: its unit would start empty, and replace the member; move the data to the unit's directory")
	case n.machine.data.Removed:
		return errors.New("was not started: it has been removed from the cluster; to bring it back, empty its data directory")
	case slices.ContainsFunc(p.withoutFailure(), ofOtherCluster):
		return errors.New("was not started: the machines have data of different clusters, as in the middle of a recovery; see docs/operations/recovery.md")
	}
	return nil
}

// restartNodes restarts the selected nodes that need it, one at a time. It continues only while all other nodes are
// ready, so a bad setting takes down one node at most.
func (p *push) restartNodes(ctx context.Context) {
	if !p.Restart {
		return
	}
	var abortReason error // once it is set, no further node is restarted
	for _, n := range p.changeable() {
		switch {
		case !n.needsRestart():
			continue
		case !n.machine.service.hasUnit:
			n.unitFailure = fmt.Errorf("was not restarted: the machine has no fencepost.service for %s", n.machine.directory)
			continue
		case abortReason == nil:
			// Wait for the other nodes first. If both checks fail, report the danger that checkRestartable has found.
			notReady := p.awaitOthers(ctx, n)
			abortReason = cmp.Or(p.checkRestartable(ctx), notReady)
		}
		if abortReason != nil {
			n.unitFailure = fmt.Errorf("was not restarted: %w", abortReason)
			continue
		}
		const awaitReady = true
		p.runSystemctl(ctx, n, "restarted", awaitReady, "restart")
		if cmp.Or(n.failure, n.unitFailure) != nil {
			abortReason = fmt.Errorf("%s is not ready after its restart", n.Name)
		}
	}
}

// checkRestartable returns an error if a running node reports a problem that makes restarts dangerous. If the files
// of its data directory were deleted, its memory may hold the only copy of the data. If its cluster was replaced by a
// recovery, a restart would make the old cluster serve again.
func (p *push) checkRestartable(ctx context.Context) error {
	for _, n := range p.where(func(n *node) bool { return n.running }) {
		status, _, err := n.askStatus(ctx)
		if err != nil {
			status = n.status // its last answer, if any
		}
		// ReplacedBy is the ID of the cluster that a recovery has put in place of this one.
		if status != nil && (status.ReplacedBy != "" || strings.HasPrefix(status.Problem, "files of its data directory are gone")) {
			return fmt.Errorf("%s reports that %s", n.Name, status.Problem)
		}
	}
	return nil
}

// awaitOthers waits until all nodes except n are ready. It returns an error for the first one that is stopped or
// unreachable, or does not become ready in time.
func (p *push) awaitOthers(ctx context.Context, n *node) (err error) {
	for _, other := range p.where(func(o *node) bool { return o != n }) {
		if other.failure != nil || !other.running {
			return fmt.Errorf("%s is stopped or unreachable", other.Name)
		}
		repeatUntil(ctx, p.Wait, func() bool {
			err = other.checkReady(ctx)
			return err == nil || p.DryRun
		})
		if err != nil {
			return fmt.Errorf("%s is not ready: %w", other.Name, err)
		}
	}
	return nil
}

// runSystemctl runs systemctl with args on the node's unit. It then waits until the node uses its files and, if
// awaitReady is set, until it is ready. action is "started" or "restarted", for the report. The result is recorded in
// n.unitAction and n.unitFailure.
func (p *push) runSystemctl(ctx context.Context, n *node, action string, awaitReady bool, args ...string) {
	if p.DryRun {
		n.unitAction = action
		return
	}
	if _, err := n.session.call(command(slices.Concat([]string{"systemctl"}, args, []string{"fencepost.service"})...)); err != nil {
		n.unitFailure = fmt.Errorf("was not %s: %w", action, err)
		return
	}
	n.unitAction = action
	repeatUntil(ctx, p.Wait, func() bool {
		n.observe(ctx)
		// observe has updated n.running, n.filesUnconfirmed and n.failure. Judge the node afresh, and return
		// true to stop waiting.
		n.unitFailure = nil
		if n.failure == nil && !n.running {
			n.unitFailure = fmt.Errorf("has exited after it was %s: see 'journalctl -u fencepost' on %s", action, n.Host)
			// Stop waiting if this node has data, or if no node has any. In the remaining case, an empty node is to
			// join a cluster. It exits if its peers are slow to start, and systemd then restarts it, so keep waiting.
			return n.hasData() || !slices.ContainsFunc(p.nodes, (*node).hasData)
		}
		if n.failure == nil && n.filesUnconfirmed == nil && awaitReady {
			if err := n.checkReady(ctx); err != nil {
				n.unitFailure = fmt.Errorf("is not ready: %w", err)
			} else {
				n.observe(ctx) // for the id of a cluster that has just formed
			}
		}
		return n.failure != nil || n.filesUnconfirmed == nil && n.unitFailure == nil
	})
}

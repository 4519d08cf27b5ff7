package push

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// needsRestart says that the node's process is older than its settings.
func (n *node) needsRestart() bool {
	socket := n.machine.service.socket
	identified := socket != "" || slices.Contains(n.installed, configFile) // without a socket, only this push knows
	return n.running && identified && string(n.has(restartFile)) == socket+"\n"
}

// startNodes starts the stopped nodes together, because none is ready before a majority runs.
func (p *push) startNodes(ctx context.Context) {
	if !p.Start {
		return
	}
	stopped := slices.DeleteFunc(p.changeable(), func(n *node) bool { return n.running })
	for _, n := range stopped {
		n.unitFailure = p.whyNotStart(n)
	}
	stopped = slices.DeleteFunc(stopped, func(n *node) bool { return n.unitFailure != nil })
	formed := slices.ContainsFunc(p.reached(), (*node).hasData)
	running := len(stopped) + len(p.where(func(n *node) bool { return n.running }))
	canBeReady := running == len(p.nodes) || formed && running > len(p.nodes)/2
	inParallel(stopped, func(n *node) { p.control(ctx, n, "started", canBeReady, "enable", "--now") })
}

func (p *push) whyNotStart(n *node) error {
	ofOtherCluster := func(o *node) bool {
		return o.machine.data.ClusterID != "" && n.machine.data.ClusterID != "" && o.machine.data.ClusterID != n.machine.data.ClusterID
	}
	switch {
	case !n.machine.service.hasUnit:
		return fmt.Errorf("was not started: the machine has no fencepost.service for %s", n.machine.directory)
	case p.wouldReplaceItself(n):
		return errors.New("was not started: its unit would start empty, and replace the member; move the data to the unit's directory")
	case n.machine.data.Removed:
		return errors.New("was not started: it has been removed from the cluster; to bring it back, empty its data directory")
	case slices.ContainsFunc(p.reached(), ofOtherCluster):
		return errors.New("was not started: the machines have data of different clusters, as in the middle of a recovery; see docs/operations/recovery.md")
	}
	return nil
}

// restartNodes restarts one node at a time. It goes on only while all others are ready, so a bad
// setting takes down one node at most.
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
			notReady := p.awaitOthers(ctx, n)
			abortReason = cmp.Or(p.checkRestartable(ctx), notReady)
		}
		if abortReason != nil {
			n.unitFailure = fmt.Errorf("was not restarted: %w", abortReason)
			continue
		}
		p.control(ctx, n, "restarted", true, "restart")
		if cmp.Or(n.failure, n.unitFailure) != nil {
			abortReason = fmt.Errorf("%s is not ready after its restart", n.Name)
		}
	}
}

// checkRestartable returns an error if a node says that its files are gone: its memory may have the only copy of the data.
// It also does if a node's cluster was replaced, which would serve again after the restart.
func (p *push) checkRestartable(ctx context.Context) error {
	for _, n := range p.where(func(n *node) bool { return n.running }) {
		status, _, err := n.askStatus(ctx)
		if err != nil {
			status = n.status // its last answer, if any
		}
		if status != nil && (status.ReplacedBy != "" || strings.HasPrefix(status.Problem, "files of its data directory are gone")) {
			return fmt.Errorf("%s reports that %s", n.Name, status.Problem)
		}
	}
	return nil
}

// awaitOthers says which of the other nodes is not ready.
func (p *push) awaitOthers(ctx context.Context, n *node) (err error) {
	for _, other := range p.where(func(o *node) bool { return o != n }) {
		if other.failure != nil || !other.running {
			return fmt.Errorf("%s is stopped or unreachable", other.Name)
		}
		repeatUntil(ctx, p.Wait, func() bool {
			err = other.ready(ctx)
			return err == nil || p.DryRun
		})
		if err != nil {
			return fmt.Errorf("%s is not ready: %w", other.Name, err)
		}
	}
	return nil
}

// control runs systemctl for a node, and waits until the node uses its files.
func (p *push) control(ctx context.Context, n *node, action string, awaitReady bool, args ...string) {
	if p.DryRun {
		n.action = action
		return
	}
	if _, err := n.session.call(command(slices.Concat([]string{"systemctl"}, args, []string{"fencepost.service"})...)); err != nil {
		n.unitFailure = fmt.Errorf("was not %s: %w", action, err)
		return
	}
	n.action = action
	repeatUntil(ctx, p.Wait, func() bool {
		n.observe(ctx)
		n.unitFailure = nil
		if n.failure == nil && !n.running {
			n.unitFailure = fmt.Errorf("has exited after it was %s: see 'journalctl -u fencepost' on %s", action, n.Host)
			// An empty node exits if its peers are slow to start, and systemd then tries again.
			return n.hasData() || !slices.ContainsFunc(p.nodes, (*node).hasData)
		}
		if n.failure == nil && n.unconfirmed == nil && awaitReady {
			if err := n.ready(ctx); err != nil {
				n.unitFailure = fmt.Errorf("is not ready: %w", err)
			} else {
				n.observe(ctx) // for the id of a cluster that has just formed
			}
		}
		return n.failure != nil || n.unconfirmed == nil && n.unitFailure == nil
	})
}

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/nodes"
)

// An event is something that happens to the cluster. It fails if it has not landed.
type event struct {
	name string
	// failovers is how often it makes the clients change their connections, at most.
	failovers int
	happen    func(f *fleet, ctx context.Context, leader *nodes.Node) error
}

const usualEvents = "restart-leader,restart-next,restart-next,kill-leader,pause-leader,new-certificates"

func allEvents() []event {
	return []event{
		{"restart-leader", 1, (*fleet).restart},
		{"restart-next", 1, (*fleet).restartNext},
		{"kill-leader", 1, (*fleet).kill},
		{"pause-leader", 1, (*fleet).pause},
		{"new-certificates", 1, (*fleet).replaceCertificates},
		// In these, all clients need a new connection at once.
		{"restart-all", 3, (*fleet).restartAll},
		{"new-ca", 3, (*fleet).replaceCAs},
	}
}

func eventNames() (names []string) {
	for _, e := range allEvents() {
		names = append(names, e.name)
	}
	return names
}

func parseEvents(list string) (events []event, err error) {
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(eventNames(), name)
		if i < 0 {
			return nil, fmt.Errorf("there is no event %q; the events are %s", name, strings.Join(eventNames(), ", "))
		}
		events = append(events, allEvents()[i])
	}
	return events, nil
}

// restart stops a node gracefully, starts it, and waits until the cluster is healthy.
func (f *fleet) restart(ctx context.Context, n *nodes.Node) error {
	f.restarted = n
	if err := n.Terminate(); err != nil {
		return err
	}
	return f.startAgain(ctx, n)
}

func (f *fleet) startAgain(ctx context.Context, n *nodes.Node) error {
	if err := n.Start(); err != nil {
		return err
	}
	if err := n.WaitReady(ctx); err != nil {
		return err
	}
	return f.cluster.WaitHealthy(ctx)
}

// restartNext restarts the node after the one that was restarted last, whether it leads or not.
func (f *fleet) restartNext(ctx context.Context, _ *nodes.Node) error {
	all := f.cluster.Nodes
	return f.restart(ctx, all[(slices.Index(all, f.restarted)+1)%len(all)])
}

// restartAll is an upgrade in a hurry: the leader goes first, and the next node as soon as the cluster is healthy.
func (f *fleet) restartAll(ctx context.Context, leader *nodes.Node) error {
	err := f.restart(ctx, leader)
	for i := 1; i < len(f.cluster.Nodes) && err == nil; i++ {
		err = f.restartNext(ctx, nil)
	}
	return err
}

// kill leaves the leader down until every holder has had to renew elsewhere.
func (f *fleet) kill(ctx context.Context, leader *nodes.Node) error {
	if err := leader.Kill(); err != nil {
		return err
	}
	if err := sleep(ctx, 5*time.Second); err != nil {
		return err
	}
	return f.startAgain(ctx, leader)
}

func (f *fleet) pause(ctx context.Context, leader *nodes.Node) error {
	return f.throttle.pause(ctx, leader, time.Second)
}

// replaceCertificates gives all nodes new certificates at once, for the API and for Raft.
func (f *fleet) replaceCertificates(ctx context.Context, _ *nodes.Node) error {
	if err := f.certificates.issue(); err != nil {
		return err
	}
	return f.certificates.awaitInUse(ctx)
}

// replaceCAs changes the files of all nodes and clients at the same instant, three times.
func (f *fleet) replaceCAs(ctx context.Context, _ *nodes.Node) error {
	if err := f.certificates.addNewCAs(); err != nil {
		return err
	}
	if err := f.settle(ctx); err != nil {
		return err
	}
	if err := f.replaceCertificates(ctx, nil); err != nil {
		return err
	}
	return f.certificates.dropOldCAs()
}

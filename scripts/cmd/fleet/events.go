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

func allEvents() []event {
	return []event{
		{"restart-leader", 1, (*fleet).restart},
		{"restart-follower", 1, (*fleet).restartFollower},
		{"rolling-restart", 3, (*fleet).restartEach},
		{"kill-leader", 1, (*fleet).kill},
		{"pause-leader", 1, (*fleet).pause},
		{"new-certificates", 3, (*fleet).replaceCertificates},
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

func (f *fleet) restartFollower(ctx context.Context, leader *nodes.Node) error {
	follower := slices.IndexFunc(f.cluster.Nodes, func(n *nodes.Node) bool { return n != leader })
	return f.restart(ctx, f.cluster.Nodes[follower])
}

// restartEach is an upgrade in a hurry: the leader goes first, and the next node as soon as the cluster is healthy.
func (f *fleet) restartEach(ctx context.Context, leader *nodes.Node) error {
	all := f.cluster.Nodes
	first := slices.Index(all, leader)
	for i := range all {
		if err := f.restart(ctx, all[(first+i)%len(all)]); err != nil {
			return err
		}
	}
	return nil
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

// replaceCertificates changes the CAs too, which makes every client and node replace its connections.
func (f *fleet) replaceCertificates(ctx context.Context, _ *nodes.Node) error {
	for _, step := range []func() error{f.certificates.trustNewCAs, f.certificates.issue, f.certificates.dropOldCAs} {
		if err := step(); err != nil {
			return err
		}
		if err := sleep(ctx, 6*time.Second); err != nil { // until all have reread their files
			return err
		}
	}
	return f.cluster.WaitHealthy(ctx) // as a client that trusts only the new CA
}

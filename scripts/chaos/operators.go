package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/check"
)

// Commands are issued from commandsBefore before a fault begins to commandsAfter after that.
const (
	commandsBefore = 400 * time.Millisecond
	commandsAfter  = 2 * time.Second
)

// operators is N30: an operator issues commands, also repeatedly, just before and after a
// fault begins, when the nodes have not noticed it yet.
type operators struct {
	r *rand.Rand
	n int
	operator
}

func newOperators(r *rand.Rand) *operators {
	return &operators{r: r, operator: operator{restored: make(map[string]uint64)}}
}

// A scene is one hit of N30.
type scene struct {
	leader  *node
	victims []*node // of the fault: a minority
	joiner  *node   // is wiped and not running yet; nil: none is
	leaver  *node   // is to be removed; nil: none is
	main    command
	finish  func(context.Context) error // after the heal: completes what the command began
}

func (a *operators) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	a.c = c
	// The restore comes last, because package linear judges only what precedes it.
	kinds := []func(context.Context, *scene) error{a.transferring, a.removing, a.joining, a.backingUp, a.restoring}
	turn := a.n % (len(kinds) + 1)
	a.n++
	order := shuffled(a.r, c.others(l.node))
	if turn == 0 {
		return a.stalledTransfer(ctx, l, order[0])
	}
	if a.r.IntN(2) == 0 {
		order[0] = l.node
	}
	s := &scene{leader: l.node, victims: order[:1+a.r.IntN(len(c.nodes)/2)], finish: func(context.Context) error { return nil }}
	if err := kinds[turn-1](ctx, s); err != nil {
		return nil, err
	}
	return a.play(ctx, s)
}

// stalledTransfer stalls the Raft links of a follower whose HTTP port works, waits for a write
// that it then lacks, and asks twice for a transfer to it.
func (a *operators) stalledTransfer(ctx context.Context, l leadership, to *node) (*landing, error) {
	land, err := cutLinks(ctx, a.c, drop{percent: 100}, commandsAfter+3*time.Second, both(to, a.c.others(to)...)...)
	if err != nil {
		return nil, err
	}
	a.c.liveness.outlast(ctx)
	transfer := a.transfer(to.name)
	wait := a.issue(ctx, []step{{transfer, 0, l.node}, {transfer, between(a.r, 0, 400*time.Millisecond), l.node}})
	land.what = fmt.Sprintf("stall the Raft links of %s, write, and transfer to it twice (%s led in term %d)", to.name, l.node.name, l.term)
	heal := land.heal
	land.heal = func(ctx context.Context) (string, error) {
		evidence, err := heal(ctx)
		return evidence + "; " + wait(), err
	}
	return land, nil
}

// target is the node that a command names: mostly one that the fault hits.
func (a *operators) target(s *scene) *node {
	if a.r.IntN(3) == 0 {
		return pick(a.r, a.c.nodes)
	}
	return pick(a.r, s.victims)
}

func (a *operators) transferring(_ context.Context, s *scene) error {
	s.main = a.transfer(a.target(s).name)
	return nil
}

func (a *operators) removing(_ context.Context, s *scene) error {
	n := pick(a.r, []*node{a.target(s), s.leader}) // removing the leader starts a transfer
	s.leaver, s.main = n, a.remove(n)
	s.finish = func(ctx context.Context) error {
		if err := a.retire(ctx, n); err != nil {
			return err
		}
		return n.restart(ctx)
	}
	return nil
}

func (a *operators) joining(ctx context.Context, s *scene) error {
	n := a.target(s)
	back := a.c.faults.impairNodes(n)
	s.joiner, s.main = n, a.join(n)
	s.finish = func(ctx context.Context) error {
		defer back()
		return n.restart(ctx)
	}
	return a.retire(ctx, n)
}

// retire removes a node, unless that is done already, and wipes it.
func (a *operators) retire(ctx context.Context, n *node) error {
	if err := memberCall(ctx, a.c, http.MethodDelete, "/v1/cluster/members/"+n.name); err != nil {
		return fmt.Errorf("remove %s: %w", n.name, err)
	}
	return errors.Join(n.stop(), os.RemoveAll(n.dir))
}

func (a *operators) backingUp(_ context.Context, s *scene) error {
	s.main = a.backup()
	return nil
}

func (a *operators) restoring(ctx context.Context, s *scene) error {
	if err := a.run(ctx, a.backup(), a.c.nodes[0]); err != nil {
		return err
	}
	s.main = a.restore(pick(a.r, a.backups))
	s.finish = func(ctx context.Context) error { return a.run(ctx, s.main, a.c.nodes[0]) }
	return nil
}

// steps are the main command, one to three times, and a transfer or a backup. Half of them
// come so close to the fault that it finds them in flight.
func (a *operators) steps(s *scene) (steps []step) {
	other := pick(a.r, []command{a.transfer(""), a.transfer(a.target(s).name), a.backup()})
	for _, cmd := range append(slices.Repeat([]command{s.main}, 1+a.r.IntN(3)), other) {
		offset := between(a.r, -commandsBefore, commandsAfter)
		if a.r.IntN(2) == 0 {
			offset = between(a.r, -30*time.Millisecond, 60*time.Millisecond)
		}
		steps = append(steps, step{cmd, commandsBefore + offset, pick(a.r, a.c.nodes)})
	}
	return steps
}

// play issues the commands of a scene, and begins its fault among them.
func (a *operators) play(ctx context.Context, s *scene) (*landing, error) {
	l, err := a.c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	at, wait := a.c.recorder.Now(), a.issue(ctx, a.steps(s))
	var land *landing
	if err = sleep(ctx, commandsBefore); err == nil {
		land, err = a.fault(ctx, s)
	}
	if err != nil {
		wait()
		return nil, err
	}
	return &landing{
		at: at, what: fmt.Sprintf("%s around: %s (%s led in term %d)", s.main.what, land.what, l.node.name, l.term),
		hold: commandsAfter + between(a.r, time.Second, 3*time.Second),
		heal: func(ctx context.Context) (string, error) {
			if s.leaver != nil {
				defer a.excuseLeaver(ctx, s, at)()
			}
			evidence, errHeal := land.heal(ctx)
			evidence += "; " + wait()
			err := s.finish(ctx)
			if err == nil {
				err = a.c.voters(ctx)
			}
			if err != nil {
				return "", fmt.Errorf("%s: %w", evidence, err)
			}
			if s.leaver != nil && errors.Is(errHeal, errMissed) {
				a.n-- // the victim left before it was cut off: this is no hit, and is played again
				return "", errBusy
			}
			return evidence, errHeal
		},
	}, nil
}

// excuseLeaver counts the node to be removed as no member from now on, or since the first command
// if the nodes that the fault spared have dropped it. A refused removal excuses no stall.
func (a *operators) excuseLeaver(ctx context.Context, s *scene, began int64) (end func()) {
	from := a.c.recorder.Now()
	voting := func(m wire.Node) bool { return m.Name == s.leaver.name && m.Role == wire.RoleVoter }
	for _, n := range a.c.others(s.victims...) {
		if told := status(ctx, n); told != nil && !slices.ContainsFunc(told.Nodes, voting) {
			from = began
			break
		}
	}
	endAt := a.c.faults.add(impairment{from: from, nodes: []*node{s.leaver}})
	return func() { endAt(a.c.recorder.Now()) }
}

// fault cuts the victims off, or takes them down. Its heal does not wait for them, since one
// may have been removed.
func (a *operators) fault(ctx context.Context, s *scene) (*landing, error) {
	if a.r.IntN(2) == 0 || slices.Contains(s.victims, s.joiner) {
		how := drop{percent: 100, allPorts: a.r.IntN(3) == 0}
		land, err := cutLinks(ctx, a.c, how, 0, apart(s.victims, a.c.others(s.victims...))...)
		if err == nil {
			land.what = fmt.Sprintf("cut off %s on %s", names(s.victims), how.ports())
		}
		return land, err
	}
	how, back := pick(a.r, takedowns()), a.c.faults.impairNodes(s.victims...)
	return &landing{what: how.what + " " + names(s.victims), heal: func(ctx context.Context) (string, error) {
		defer back()
		return "no answer from " + names(s.victims), each(s.victims, func(n *node) error { return how.heal(ctx, n) })
	}}, each(s.victims, how.begin)
}

// A step is a command that is sent after a delay, to one node first.
type step struct {
	command
	delay time.Duration
	via   *node
}

// issue starts the steps. wait waits for them, and tells their outcomes.
func (a *operators) issue(ctx context.Context, steps []step) (wait func() string) {
	outcomes := make([]string, len(steps))
	var wg sync.WaitGroup
	for i, s := range steps {
		wg.Go(func() {
			if sleep(ctx, s.delay) == nil {
				outcomes[i] = fmt.Sprintf("%s at %s: %s", s.what, s.delay.Round(time.Millisecond), outcome(a.run(ctx, s.command, s.via)))
			}
		})
	}
	return func() string {
		wg.Wait()
		return strings.Join(outcomes, ", ")
	}
}

func (a *operators) verdicts(e *evidence) []*check.Verdict {
	return []*check.Verdict{a.verdict(committed(e.entries))}
}

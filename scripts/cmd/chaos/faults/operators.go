//go:build linux

package faults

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
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/nodes"
)

// Commands are issued from commandsBefore before a fault begins to commandsAfter after that.
const (
	commandsBefore = 400 * time.Millisecond
	commandsAfter  = 2 * time.Second
)

// operators is the fault operator-commands: an operator issues commands, also repeatedly, just before and after a
// fault begins, when the nodes have not noticed it yet.
type operators struct {
	r *rand.Rand
	n int
	operator
}

func newOperators(r *rand.Rand) *operators {
	return &operators{r: r, operator: operator{restored: make(map[string]uint64)}}
}

// A scene is one hit of operator-commands.
type scene struct {
	leader  *testbed.Node
	victims []*testbed.Node // of the fault: a minority
	joiner  *testbed.Node   // is wiped and not running yet; nil: none is
	leaver  *testbed.Node   // is to be removed; nil: none is
	main    command
	finish  func(context.Context) error // after the heal: completes what the command began
}

func (a *operators) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	a.c = c
	// The restore comes last, because package linear judges only what precedes it.
	kinds := []func(context.Context, *scene) error{a.transferring, a.removing, a.joining, a.backingUp, a.restoring}
	turn := a.n % (len(kinds) + 1)
	a.n++
	order := testbed.Shuffled(a.r, c.Others(l.Node))
	if turn == 0 {
		return a.stalledTransfer(ctx, l, order[0])
	}
	if a.r.IntN(2) == 0 {
		order[0] = l.Node
	}
	s := &scene{leader: l.Node, victims: order[:1+a.r.IntN(len(c.Nodes)/2)], finish: func(context.Context) error { return nil }}
	if err := kinds[turn-1](ctx, s); err != nil {
		return nil, err
	}
	return a.play(ctx, s)
}

// stalledTransfer stalls the Raft links of a follower whose HTTP port works, waits for a write
// that it then lacks, and asks twice for a transfer to it.
func (a *operators) stalledTransfer(ctx context.Context, l testbed.Leadership, to *testbed.Node) (*landing, error) {
	land, err := cutLinks(ctx, a.c, testbed.Drop{Percent: 100}, commandsAfter+3*time.Second, testbed.Both(to, a.c.Others(to)...)...)
	if err != nil {
		return nil, err
	}
	a.c.Outlast(ctx)
	transfer := a.transfer(to.Name)
	wait := a.issue(ctx, []step{{transfer, 0, l.Node}, {transfer, testbed.Between(a.r, 0, 400*time.Millisecond), l.Node}})
	land.what = fmt.Sprintf("stall the Raft links of %s, write, and transfer to it twice (%s led in term %d)", to.Name, l.Node.Name, l.Term)
	heal := land.heal
	land.heal = func(ctx context.Context) (string, error) {
		evidence, err := heal(ctx)
		return evidence + "; " + wait(), err
	}
	return land, nil
}

// target is the node that a command names: mostly one that the fault hits.
func (a *operators) target(s *scene) *testbed.Node {
	if a.r.IntN(3) == 0 {
		return testbed.Pick(a.r, a.c.Nodes)
	}
	return testbed.Pick(a.r, s.victims)
}

func (a *operators) transferring(_ context.Context, s *scene) error {
	s.main = a.transfer(a.target(s).Name)
	return nil
}

func (a *operators) removing(_ context.Context, s *scene) error {
	n := testbed.Pick(a.r, []*testbed.Node{a.target(s), s.leader}) // removing the leader starts a transfer
	s.leaver, s.main = n, a.remove(n)
	s.finish = func(ctx context.Context) error {
		if err := a.retire(ctx, n); err != nil {
			return err
		}
		return n.EnsureRunning(ctx)
	}
	return nil
}

func (a *operators) joining(ctx context.Context, s *scene) error {
	n := a.target(s)
	back := a.c.Faults.ImpairNodes(n)
	s.joiner, s.main = n, a.join(n)
	s.finish = func(ctx context.Context) error {
		defer back()
		return n.EnsureRunning(ctx)
	}
	return a.retire(ctx, n)
}

// retire removes a node, unless that is done already, and wipes it.
func (a *operators) retire(ctx context.Context, n *testbed.Node) error {
	if err := memberCall(ctx, a.c, http.MethodDelete, "/v1/cluster/members/"+n.Name); err != nil {
		return fmt.Errorf("remove %s: %w", n.Name, err)
	}
	return errors.Join(n.Terminate(), os.RemoveAll(n.Dir))
}

func (a *operators) backingUp(_ context.Context, s *scene) error {
	s.main = a.backup()
	return nil
}

func (a *operators) restoring(ctx context.Context, s *scene) error {
	if err := a.run(ctx, a.backup(), a.c.Nodes[0]); err != nil {
		return err
	}
	s.main = a.restore(testbed.Pick(a.r, a.backups))
	s.finish = func(ctx context.Context) error { return a.run(ctx, s.main, a.c.Nodes[0]) }
	return nil
}

// steps are the main command, one to three times, and a transfer or a backup. Half of them
// come so close to the fault that it finds them in flight.
func (a *operators) steps(s *scene) (steps []step) {
	other := testbed.Pick(a.r, []command{a.transfer(""), a.transfer(a.target(s).Name), a.backup()})
	for _, cmd := range append(slices.Repeat([]command{s.main}, 1+a.r.IntN(3)), other) {
		offset := testbed.Between(a.r, -commandsBefore, commandsAfter)
		if a.r.IntN(2) == 0 {
			offset = testbed.Between(a.r, -30*time.Millisecond, 60*time.Millisecond)
		}
		steps = append(steps, step{cmd, commandsBefore + offset, testbed.Pick(a.r, a.c.Nodes)})
	}
	return steps
}

// play issues the commands of a scene, and begins its fault among them.
func (a *operators) play(ctx context.Context, s *scene) (*landing, error) {
	l, err := a.c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	at, wait := a.c.Recorder.Now(), a.issue(ctx, a.steps(s))
	var land *landing
	if err = testbed.Sleep(ctx, commandsBefore); err == nil {
		land, err = a.fault(ctx, s)
	}
	if err != nil {
		wait()
		return nil, err
	}
	return &landing{
		at: at, what: fmt.Sprintf("%s around: %s (%s led in term %d)", s.main.what, land.what, l.Node.Name, l.Term),
		hold: commandsAfter + testbed.Between(a.r, time.Second, 3*time.Second),
		heal: func(ctx context.Context) (string, error) {
			if s.leaver != nil {
				defer a.excuseLeaver(ctx, s, at)()
			}
			evidence, errHeal := land.heal(ctx)
			evidence += "; " + wait()
			err := s.finish(ctx)
			if err == nil {
				err = a.c.Voters(ctx)
			}
			if err != nil {
				return "", fmt.Errorf("%s: %w", evidence, err)
			}
			if s.leaver != nil && errors.Is(errHeal, testbed.ErrMissed) {
				a.n-- // the victim left before it was cut off: this is no hit, and is played again
				return "", testbed.ErrBusy
			}
			return evidence, errHeal
		},
	}, nil
}

// excuseLeaver counts the node to be removed as no member from now on, or since the first command
// if the nodes that the fault spared have dropped it. A refused removal excuses no stall.
func (a *operators) excuseLeaver(ctx context.Context, s *scene, began int64) (end func()) {
	from := a.c.Recorder.Now()
	voting := func(m wire.Node) bool { return m.Name == s.leaver.Name && m.Role == wire.RoleVoter }
	for _, n := range a.c.Others(s.victims...) {
		if told := testbed.Status(ctx, n); told != nil && !slices.ContainsFunc(told.Nodes, voting) {
			from = began
			break
		}
	}
	endAt := a.c.Faults.Add(testbed.Impairment{From: from, Nodes: []*testbed.Node{s.leaver}})
	return func() { endAt(a.c.Recorder.Now()) }
}

// fault cuts the victims off, or takes them down. Its heal does not wait for them, since one
// may have been removed.
func (a *operators) fault(ctx context.Context, s *scene) (*landing, error) {
	if a.r.IntN(2) == 0 || slices.Contains(s.victims, s.joiner) {
		how := testbed.Drop{Percent: 100, AllPorts: a.r.IntN(3) == 0}
		land, err := cutLinks(ctx, a.c, how, 0, testbed.Apart(s.victims, a.c.Others(s.victims...))...)
		if err == nil {
			land.what = fmt.Sprintf("cut off %s on %s", testbed.Names(s.victims), how.Ports())
		}
		return land, err
	}
	how, back := testbed.Pick(a.r, takedowns()), a.c.Faults.ImpairNodes(s.victims...)
	return &landing{what: how.what + " " + testbed.Names(s.victims), heal: func(ctx context.Context) (string, error) {
		defer back()
		return "no answer from " + testbed.Names(s.victims), nodes.Each(s.victims, func(n *testbed.Node) error { return how.heal(ctx, a.c, n) })
	}}, nodes.Each(s.victims, how.begin)
}

// A step is a command that is sent after a delay, to one node first.
type step struct {
	command
	delay time.Duration
	via   *testbed.Node
}

// issue starts the steps. wait waits for them, and tells their outcomes.
func (a *operators) issue(ctx context.Context, steps []step) (wait func() string) {
	outcomes := make([]string, len(steps))
	var wg sync.WaitGroup
	for i, s := range steps {
		wg.Go(func() {
			if testbed.Sleep(ctx, s.delay) == nil {
				outcomes[i] = fmt.Sprintf("%s at %s: %s", s.what, s.delay.Round(time.Millisecond), outcome(a.run(ctx, s.command, s.via)))
			}
		})
	}
	return func() string {
		wg.Wait()
		return strings.Join(outcomes, ", ")
	}
}

func (a *operators) Verdicts(e *judge.Evidence) []*check.Verdict {
	return []*check.Verdict{a.verdict(judge.Committed(e.Entries))}
}

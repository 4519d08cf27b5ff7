//go:build suite

package waits

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/tlc"
)

// A deliveryStep is the variable step of Delivery.tla.
type deliveryStep struct {
	Do, Client, Node string
	Attempt          int
	OK               bool
}

// delivery takes the steps of Delivery.tla with the real state machine, and real Waits for each node.
// It calls them as cluster.Node and CancelAbandoned do, but one step at a time and without timers.
type delivery struct {
	state    *fsm.State
	nodes    map[string]*Waits
	leader   string
	attempts [3]specAttempt         // as many as any model has
	cancels  map[string]*specCancel // by client
	running  *specCancel
	err      error // of the first entry that has failed
}

type specAttempt struct {
	stage, client, node string
	wait                *Wait
	number, index       uint64 // of its entry
}

// A specCancel runs cancelAcquire as a coroutine, which pauses after its first read and in its proposal.
type specCancel struct {
	wait    *Wait
	stage   string
	command *fsmpb.Command
	pause   func(stage string) bool
	resume  func() (stage string, ok bool)
	stop    func()
}

const specLease = "lease"

func specAcquire(client string) *fsmpb.Acquire {
	return &fsmpb.Acquire{Name: specLease, Holder: client, TtlMs: 1000, WaitMs: 1000, Request: &fsmpb.Request{Key: client, Digest: []byte(client)}}
}

func newDelivery() tlc.System[deliveryState, deliveryStep] {
	d := &delivery{state: fsm.New(), leader: "n1", cancels: map[string]*specCancel{}}
	d.nodes = map[string]*Waits{"n1": New(0), "n2": New(0)}
	d.apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: specLease, Holder: "other", TtlMs: 1000}}})
	return d
}

func (d *delivery) Do(s *deliveryStep) error {
	var ok bool
	var err error
	if s.Attempt != 0 {
		ok, err = d.stepOfAttempt(s, &d.attempts[s.Attempt-1])
	} else {
		ok, err = d.stepOfLeader(s, d.nodes[d.leader])
	}
	if ok != s.OK {
		err = fmt.Errorf("the result is %t, want %t", ok, s.OK)
	}
	return errors.Join(err, d.err)
}

func (d *delivery) stepOfAttempt(s *deliveryStep, a *specAttempt) (ok bool, err error) {
	q := d.nodes[a.node]
	var next string // the attempt's stage; "": it has ended
	switch s.Do {
	case "send":
		*a = specAttempt{client: s.Client, node: d.leader}
		a.wait, _ = d.nodes[d.leader].Attach(specAcquire(a.client))
		next = "sent"
	case "commit_acquire":
		o := d.apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: specAcquire(a.client)}})
		a.number, a.index = o.GetAttempt(), d.state.Index()
		if a.stage != "left" {
			next = stageOf(o)
		}
	case "answer":
		q.Detach(a.wait, Answered)
	case "refuse":
		q.Detach(a.wait, Refused)
	case "leave":
		q.Detach(a.wait, Unanswered)
		if a.stage == "sent" && a.node == d.leader {
			next = "left"
		}
	case "pass_on":
		ok = q.Detach(a.wait, PassedOn)
		if ok {
			next = "passed"
		}
	case "claim":
		ok = q.Claim(specAcquire(a.client), a.number)
		if ok {
			next = "claimed"
		}
	case "unclaim":
		q.Unclaim(specAcquire(a.client), a.number)
	case "follower_ends":
	default:
		err = fmt.Errorf("the step %q is unknown", s.Do)
	}
	a.stage = next
	return ok, err
}

func (d *delivery) stepOfLeader(s *deliveryStep, q *Waits) (ok bool, err error) {
	switch s.Do {
	case "end":
		d.apply(&fsmpb.Command{Op: &fsmpb.Command_Release{Release: &fsmpb.Release{Name: specLease, Token: d.holder().Token}}})
	case "give_up":
		d.apply(&fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: &fsmpb.Cancel{Name: specLease, Request: specAcquire(s.Client).Request}}})
	case "renew":
		ok = q.Renewing([]*fsmpb.Renewal{{Name: specLease, Token: d.holder().Token}})
	case "grace_ends":
		d.beginCancel(s.Client, endGrace(q, s.Client))
	case "adopt":
		d.beginCancel(s.Client, q.adopt(specAcquire(s.Client)))
	case "read_request", "propose_cancel":
		d.continueCancel(s.Client)
	case "commit_cancel":
		d.apply(d.cancels[s.Client].command)
		d.continueCancel(s.Client)
	case "failover":
		d.failOver(s.Node)
	default:
		err = fmt.Errorf("the step %q is unknown", s.Do)
	}
	return ok, err
}

func stageOf(o *fsmpb.Outcome) string {
	switch o.GetCode() {
	case fsmpb.Code_CODE_OK:
		return "granted"
	case fsmpb.Code_CODE_QUEUED:
		return "queued"
	}
	return "refused"
}

// holder is nil if the lease is free.
func (d *delivery) holder() *fsm.Holder {
	l, _ := d.state.Lease(specLease)
	return l.FirstToExpire()
}

// apply commits an entry, and tells the leader's Waits of it.
func (d *delivery) apply(c *fsmpb.Command) *fsmpb.Outcome {
	index := d.state.Index() + 1
	o, events, err := d.state.Apply(index, 1, c)
	d.err = errors.Join(d.err, err)
	q := d.nodes[d.leader]
	var decided []fsm.Decision
	for _, e := range events {
		if e.Kind == fsm.EventGranted && e.Holder != "other" {
			q.NoteGrant(&fsmpb.Cancel{Name: specLease, Request: specAcquire(e.Holder).Request}, e.Token, e.Decided != nil)
		}
		if e.Decided != nil {
			decided = append(decided, *e.Decided)
		}
	}
	q.NoteDecisions(decided, index, time.Time{})
	for i, a := range d.attempts {
		if a.stage != "queued" {
			continue
		}
		if decision, _ := d.nodes[a.node].DecisionAfter(a.wait, a.index); decision != nil {
			d.attempts[i].stage = stageOf(decision.Outcome)
		}
	}
	return o
}

// endGrace ends the grace of one client. All graces take no time, so it hides the others meanwhile.
func endGrace(q *Waits, client string) *Wait {
	var own, others []departure
	for _, departed := range q.departures {
		if departed.w.cancel.Request.Key == client {
			own = append(own, departed)
		} else {
			others = append(others, departed)
		}
	}
	q.departures = own
	up, _ := q.expired()
	q.departures = others
	if len(up) == 0 {
		return nil
	}
	return up[0]
}

func (d *delivery) beginCancel(client string, w *Wait) {
	if w == nil {
		return
	}
	q := d.nodes[d.leader]
	ctx, endTerm := context.WithCancel(context.Background())
	c := &specCancel{wait: w, stage: "due"}
	resume, stop := iter.Pull(func(pause func(string) bool) {
		c.pause = pause
		q.cancelAcquire(ctx, Log{d.view, d.propose}, w)
	})
	c.resume = resume
	c.stop = func() {
		endTerm()
		stop()
	}
	d.cancels[client] = c
}

func (d *delivery) continueCancel(client string) {
	d.running = d.cancels[client]
	stage, paused := d.running.resume()
	d.running.stage = stage
	if !paused {
		d.running.stop()
		delete(d.cancels, client)
	}
}

func (d *delivery) view(see func(*fsm.State)) {
	see(d.state)
	if d.running.command == nil {
		d.running.pause("read")
	}
}

func (d *delivery) propose(_ context.Context, c *fsmpb.Command) error {
	d.running.command = c
	if !d.running.pause("proposed") {
		return errors.New("the term has ended")
	}
	return nil
}

func (d *delivery) failOver(node string) {
	d.Close()
	for _, q := range []*Waits{d.nodes[d.leader], d.nodes[node]} {
		q.Reset()
		q.notBefore = time.Time{}
	}
	d.leader = node
	for i, a := range d.attempts {
		if a.stage == "left" {
			d.attempts[i].stage = ""
		}
	}
}

// Close ends the leader's cancels.
func (d *delivery) Close() {
	for _, c := range d.cancels {
		d.running = c
		c.stop()
	}
	clear(d.cancels)
}

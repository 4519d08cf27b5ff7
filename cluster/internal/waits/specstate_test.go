//go:build suite

package waits

import (
	"cmp"
	"fmt"
	"slices"

	"fencepost/fsm/fsmpb"
)

// A deliveryState is State of Delivery.tla.
type deliveryState struct {
	Holder, Leader string
	Queue          []string
	Request        map[string]requestState
	Attempt        []attemptState
	Wait           map[string]map[string]waitState
	Cancel         map[string]cancelState
	Used           any // only bounds the model
}

type requestState struct {
	Outcome  string
	Attempts uint64
}

type attemptState struct {
	Stage, Client, Node string
	Number              uint64
}

type waitState struct {
	waitFlags
	Claims []uint64
}

type waitFlags struct {
	Exists, Abandoned, Granted, Waited, Answered, Expiring bool
	Cancelled                                              uint64
}

type cancelState struct {
	Stage, Outcome string
	Number         uint64
	Stale          bool
}

func (d *delivery) Compare(want *deliveryState) error {
	var holder string
	if h := d.holder(); h != nil {
		holder = h.Holder
	}
	var queue []string
	for _, w := range d.state.Waiters(specLease, 100) {
		queue = append(queue, w.Acquire.Holder)
	}
	err := cmp.Or(differs("the holder", holder, want.Holder), differs("the leader", d.leader, want.Leader), differ("the queue", queue, want.Queue))
	for i, a := range want.Attempt {
		err = cmp.Or(err, d.attempts[i].compare(a))
	}
	for client, request := range want.Request {
		err = cmp.Or(err, differs("a request", d.request(client), request), d.compareCancel(client, want.Cancel[client]))
		for node, q := range d.nodes {
			got, want := waitOf(q, client), want.Wait[node][client]
			err = cmp.Or(err, differs("a wait", got.waitFlags, want.waitFlags), differ("a wait's claims", got.Claims, want.Claims))
		}
	}
	return err
}

func differs[T comparable](what string, got, want T) error {
	if got == want {
		return nil
	}
	return fmt.Errorf("%s is %+v, want %+v", what, got, want)
}

func differ[T comparable](what string, got, want []T) error {
	if slices.Equal(got, want) {
		return nil
	}
	return fmt.Errorf("%s: got %v, want %v", what, got, want)
}

func (a specAttempt) compare(want attemptState) error {
	got := attemptState{a.stage, a.client, a.node, a.number}
	switch a.stage {
	case "":
		got = attemptState{Stage: "idle"}
	case "refused": // nothing uses its number
		got.Number = want.Number
	}
	return differs("an attempt", got, want)
}

func (d *delivery) request(client string) requestState {
	id := specAcquire(client).Request
	attempts, queued, ok := d.state.Attempt("", id)
	switch {
	case queued:
		return requestState{"queued", attempts}
	case ok:
		return requestState{"granted", attempts}
	case d.state.Remembered("", id).GetCode() == fsmpb.Code_CODE_CANCELLED:
		return requestState{Outcome: "cancelled"}
	case d.state.Remembers("", id):
		return requestState{Outcome: "refused"}
	}
	return requestState{Outcome: "new"}
}

func waitOf(q *Waits, client string) waitState {
	w := q.byKey[waitKey("", specAcquire(client).Request)]
	if w == nil {
		return waitState{}
	}
	return waitState{
		waitFlags{
			Exists: true, Abandoned: w.abandoned, Granted: w.token != 0, Waited: w.fromQueue,
			Answered: w.answered, Expiring: w.inGrace, Cancelled: w.cancelledAttempt,
		},
		slices.Sorted(slices.Values(w.claimedAttempts)),
	}
}

// compareCancel can't see what cancelAcquire has read, until it proposes.
func (d *delivery) compareCancel(client string, want cancelState) error {
	c := d.cancels[client]
	if c == nil {
		return differs("a cancel", cancelState{Stage: "none"}, want)
	}
	got := cancelState{Stage: c.stage, Stale: d.nodes[d.leader].byKey[c.wait.key] != c.wait}
	if c.stage == "read" {
		got.Outcome, got.Number = want.Outcome, want.Number
	} else {
		got.Number = c.command.GetCancel().GetAttempt()
	}
	return differs("a cancel", got, want)
}

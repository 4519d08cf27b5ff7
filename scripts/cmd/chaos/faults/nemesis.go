//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const healBound = 90 * time.Second

// A Nemesis is one kind of fault. All of them stand in the table of table.go; each
// has its code in a file of its own.
type Nemesis struct {
	Name string // such as kill-leader
	// Number is an alias of the name, such as N1. It also seeds the fault's random choices.
	Number string
	What   string
	Unit   string // what one hit is
	// CI and release are the hits of a short and of a long run.
	CI, Release int
	// Batch is the most hits that one cluster gets: a history that is judged as a
	// whole has to stay small enough, and each cluster's log is kept from entry 1.
	Batch int
	// Gap is the longest pause between two hits; 0: a second.
	Gap time.Duration
	// Settle: the cluster must be whole and serving before the next hit. Otherwise
	// only at the end.
	Settle bool
	// Namespace: packets are dropped, so there must be a namespace to do it in.
	Namespace bool
	// Proxied: clients reach the nodes through a ReplyProxy each.
	Proxied bool
	// five: it needs five nodes.
	five bool
	// Detection is how long the nodes are configured to take to notice this fault, beyond a
	// default election. It is added to the bound of the liveness check.
	Detection time.Duration
	// Lasts, if set, ends the hits after so long, and makes the load light: the judges have
	// the whole history in memory.
	Lasts time.Duration
	// Make gives the attack on one cluster. r is that attack's own.
	Make func(r *rand.Rand) Attack
}

// An Attack lands the faults of one nemesis on one cluster. It may also be a
// Preparer or a Witness.
type Attack interface {
	// land starts one fault, and returns when it is there. It changes only nodes
	// that it has claimed, and releases them when it heals. ErrBusy: there was none
	// to claim, or no leader; nothing was done.
	land(ctx context.Context, c *testbed.Cluster) (*landing, error)
}

// A Preparer changes a cluster before its nodes are started: their directories,
// arguments, or the way they are launched.
type Preparer interface {
	// Prepare may return an undo, which is called when the nodes have ended.
	Prepare(ctx context.Context, c *testbed.Cluster) (undo func() error, err error)
}

// A Witness adds checks of its own to the judges'.
type Witness interface {
	Verdicts(e *judge.Evidence) []*check.Verdict
}

// A landing is a fault that is there.
type landing struct {
	at   int64         // on the recorder's clock: just before it began
	what string        // for the report: "kill n2, which led in term 4"
	hold time.Duration // how long it stays at least: see testbed.Cluster.Outlast
	// heal ends the fault and says what shows that it was there. It is called
	// exactly once, whatever happens, with a context that ends after healBound, and
	// leaves every node running. ErrMissed: nothing shows it, so the run has failed.
	heal func(ctx context.Context) (evidence string, err error)
	// parts are the single faults of one that is made of several.
	parts []judge.Hit
}

// A Finisher has clients of its own, which have to end before the load does. Its
// history is added to the recorder's, on whose clock it is.
type Finisher interface {
	Finish(c *testbed.Cluster) (*check.History, error)
}

// strike lands one fault, keeps it for its time and heals it.
func strike(ctx context.Context, c *testbed.Cluster, n *Nemesis, a Attack) (judge.Hit, error) {
	h, _, err := StrikeAll(ctx, c, n, a)
	return h, err
}

func StrikeAll(ctx context.Context, c *testbed.Cluster, n *Nemesis, a Attack) (h judge.Hit, parts []judge.Hit, err error) {
	l, err := a.land(ctx, c)
	if errors.Is(err, testbed.ErrMissed) {
		return judge.Hit{Nemesis: n.Name, What: n.What, At: c.Recorder.Now(), Healed: c.Recorder.Now(), Missed: err.Error()}, nil, nil
	}
	if err != nil {
		return h, nil, err
	}
	h = judge.Hit{Nemesis: n.Name, What: l.what, At: l.at}
	interrupted := testbed.Sleep(ctx, l.hold)
	if brief := l.hold > 0 && l.hold < judge.BriefFault; !brief && c.Outlast != nil && c.Outlast(ctx) {
		h.What += " (held longer: nothing committed)"
	}
	healing, cancel := context.WithTimeout(context.WithoutCancel(ctx), healBound)
	defer cancel()
	h.Evidence, err = l.heal(healing)
	h.Healed = c.Recorder.Now()
	if errors.Is(err, testbed.ErrMissed) {
		h.Missed, err = err.Error(), nil
	}
	if err != nil {
		return h, nil, fmt.Errorf("heal %s: %w", h.What, err)
	}
	return h, l.parts, interrupted
}

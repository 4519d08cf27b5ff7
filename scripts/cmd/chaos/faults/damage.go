//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/replay"
)

// damage is the fault damage-files: something is wrong with a file of a node that had stopped. It has to
// refuse to start, to end itself, or to be as it was before; in no case may it serve,
// or lead, with something that is not so. Then its directory is wiped, and it joins
// anew.
type damage struct {
	r       *rand.Rand
	harms   []testbed.Harm // in the order in which they come
	n       int
	victims []*testbed.Node
	trials  int
	started int      // of the trials
	wrong   []string // what nodes did that they should not
	logs    map[string][]check.Entry
}

const (
	damageEntries = 300
	snapshotBound = 15 * time.Second
	// trialBound is how long a damaged node may look for itself. What is not ready by
	// then does not serve.
	trialBound = 15 * time.Second
	// trialTime is how long one that is ready is watched: the leader tells its digest
	// once a second, and reads of all kinds come.
	trialTime = 4 * time.Second
)

func newDamage(r *rand.Rand) *damage {
	a := &damage{r: r, harms: testbed.Harms(), logs: make(map[string][]check.Entry)}
	r.Shuffle(len(a.harms), func(i, j int) { a.harms[i], a.harms[j] = a.harms[j], a.harms[i] })
	return a
}

func (a *damage) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.victims = testbed.Compacting(c, damageEntries, damageEntries)
	return nil, nil
}

func (a *damage) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	h, victim := a.harms[a.n%len(a.harms)], testbed.Pick(a.r, a.victims)
	if !victim.Claim() {
		return nil, testbed.ErrBusy
	}
	at := c.Recorder.Now()
	what, err := a.do(ctx, victim, h)
	if err != nil {
		victim.Release()
		return nil, err
	}
	a.n++
	what = fmt.Sprintf("of %s: %s", victim.Name, what)
	return &landing{at: at, what: what, heal: func(ctx context.Context) (string, error) {
		defer victim.Release()
		outcome, err := a.try(ctx, c, victim, what)
		if err == nil {
			err = victim.EnsureRunning(ctx)
		}
		if err == nil {
			// A new member is ready before it counts; a second one that is wiped
			// meanwhile would take the majority with it.
			err = c.Voters(ctx)
		}
		return outcome, err
	}}, nil
}

// do stops a node that has something to lose, and harms it.
func (a *damage) do(ctx context.Context, victim *testbed.Node, h testbed.Harm) (what string, err error) {
	bounded, cancel := context.WithTimeout(ctx, snapshotBound)
	defer cancel()
	for {
		if list, _ := testbed.SnapshotsOf(victim.Dir); len(list) > 0 {
			break
		}
		if testbed.Sleep(bounded, 100*time.Millisecond) != nil {
			return "", fmt.Errorf("%s has taken no snapshot within %s", victim.Name, snapshotBound)
		}
	}
	if err := victim.Kill(); err != nil {
		return "", err
	}
	detail, err := h.Do(a.r, victim.Dir)
	if err != nil {
		return "", errors.Join(fmt.Errorf("%s: %w", h.What, err), victim.EnsureRunning(ctx))
	}
	return h.What + " " + detail, nil
}

// try starts a damaged node, sees what it does, and wipes it.
func (a *damage) try(ctx context.Context, c *testbed.Cluster, n *testbed.Node, what string) (outcome string, err error) {
	a.trials++
	said := logSize(n)
	if err := n.Launch(n.Command(), true); err != nil {
		return "", err
	}
	bounded, cancel := context.WithTimeout(ctx, trialBound)
	errReady := n.Ready(bounded)
	cancel()
	switch {
	case !n.Running():
		outcome = "it did not start: " + lastWords(n, said)
		a.failing(n, what)
	case errReady != nil:
		outcome = "it did not get ready"
		err = n.Kill()
	default:
		outcome, err = a.watch(ctx, c, n, what, said)
	}
	if err != nil {
		return "", err
	}
	// What it was like stays, if something was wrong with it.
	if len(a.wrong) > 0 {
		return outcome, os.Rename(n.Dir, fmt.Sprintf("%s-damaged-%d", n.Dir, a.trials))
	}
	return outcome, os.RemoveAll(n.Dir)
}

// watch looks at a damaged node that is ready, and stops it.
func (a *damage) watch(ctx context.Context, c *testbed.Cluster, n *testbed.Node, what string, said int64) (outcome string, err error) {
	a.started++
	if err := testbed.Sleep(ctx, trialTime); err != nil {
		return "", err
	}
	if !n.Running() {
		a.failing(n, what)
		return "it ended itself: " + lastWords(n, said), nil
	}
	led := ""
	if s := testbed.Status(ctx, n); s != nil && s.Leader == n.Name {
		led = ", and led"
	}
	if err := n.Terminate(); err != nil {
		return "", err
	}
	bounded, cancel := context.WithTimeout(ctx, judge.DumpBound)
	defer cancel()
	// What it has not looked at may be damaged, if that is seen when somebody does. The
	// rest must be what others have.
	entries, err := judge.Dump(bounded, c.Bin, n)
	var refused *exec.ExitError
	if errors.As(err, &refused) && refused.ExitCode() == 1 {
		return "it served" + led + "; whoever reads all of its log is told that it is damaged", nil
	}
	if err != nil {
		return "", err
	}
	a.logs[fmt.Sprintf("%s, hit %d", n.Name, a.trials)] = entries
	return "it served" + led + "; its log is whole", nil
}

// failing demands that a process that has ended did not say that all was well.
func (a *damage) failing(n *testbed.Node, what string) {
	if s := n.ExitState(); s.Success() {
		a.wrong = append(a.wrong, fmt.Sprintf("%s: it ended as if all was well: %s", what, s))
	}
}

func logSize(n *testbed.Node) int64 {
	info, err := os.Stat(n.Log)
	if err != nil {
		return 0
	}
	return info.Size()
}

// lastWords are what a node that ended said last, since its log had a size: cut short.
func lastWords(n *testbed.Node, since int64) string {
	b, err := os.ReadFile(n.Log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(b[since:])), "\n")
	last := lines[len(lines)-1]
	for _, l := range lines { // a panic says why before it says where
		if strings.HasPrefix(l, "panic:") || strings.HasPrefix(l, "fatal error:") {
			last = l
		}
	}
	last = strings.ReplaceAll(last, filepath.Dir(n.Log)+"/", "")
	return last[:min(len(last), 160)]
}

func (a *damage) Verdicts(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "a damaged node does not serve", Findings: a.wrong, Note: fmt.Sprintf("%d damages; the node started after %d", a.trials, a.started)}
	logs := maps.Clone(a.logs)
	maps.Copy(logs, e.Entries)
	agree := replay.Agreement(logs)
	agree.Name = "P14 the logs of nodes that started with damage agree"
	return []*check.Verdict{v, agree}
}

//go:build linux

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/poll"
)

const (
	memberBound  = 20 * time.Second // a change of the members, repetitions included
	promoteBound = 30 * time.Second
)

// changeMembers is the fault replace-member: a member is removed, the leader or another, while it runs or
// after a kill; it has to say that it was, also restarted. Then its directory is wiped
// and it joins anew. No call may fail by it. Every other time leadership is handed over
// first.
type changeMembers struct {
	r *rand.Rand
	n int
}

func (a *changeMembers) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	a.n++
	what := ""
	if a.n%2 == 0 {
		if err := memberCall(ctx, c, http.MethodPost, "/v1/cluster/transfer"); err != nil {
			return nil, fmt.Errorf("transfer: %w", err)
		}
		if l, err = c.Leader(ctx, 0); err != nil {
			return nil, err
		}
		what = "transfer, "
	}
	victim := l.Node
	if a.r.IntN(2) == 0 {
		victim = testbed.Pick(a.r, c.Others(l.Node))
	}
	if !victim.Claim() {
		return nil, testbed.ErrBusy
	}
	at := c.Recorder.Now()
	killed := victim != l.Node && a.r.IntN(3) == 0
	if killed {
		what += "kill, "
		if err := victim.Kill(); err != nil {
			victim.Release()
			return nil, err
		}
	}
	if err := memberCall(ctx, c, http.MethodDelete, "/v1/cluster/members/"+victim.Name); err != nil {
		victim.Release()
		return nil, fmt.Errorf("remove %s: %w", victim.Name, err)
	}
	return &landing{
		at: at, what: fmt.Sprintf("%sremove %s, while %s led in term %d", what, victim.Name, l.Node.Name, l.Term),
		hold: testbed.Between(a.r, 0, 2*time.Second),
		heal: func(ctx context.Context) (string, error) {
			defer victim.Release()
			return a.replace(ctx, c, victim, killed)
		},
	}, nil
}

// replace sees that the node knows that it was removed, and has it join anew.
func (a *changeMembers) replace(ctx context.Context, c *testbed.Cluster, victim *testbed.Node, killed bool) (string, error) {
	if killed || a.r.IntN(2) == 0 {
		if err := errors.Join(victim.Terminate(), victim.Start()); err != nil {
			return "", err
		}
	}
	if err := poll.Until(ctx, memberBound, func() bool {
		s := testbed.Status(ctx, victim)
		return s != nil && s.Removed
	}); err != nil {
		return "", fmt.Errorf("%s does not say that it was removed: %w", victim.Name, err)
	}
	if err := errors.Join(victim.Terminate(), os.RemoveAll(victim.Dir), victim.EnsureRunning(ctx)); err != nil {
		return "", err
	}
	if err := poll.Until(ctx, promoteBound, func() bool { return votes(ctx, c, victim) }); err != nil {
		return "", fmt.Errorf("%s was not promoted: %w", victim.Name, err)
	}
	return "it said that it was removed, and has a vote again", nil
}

// votes says whether the leader has the node as a healthy voter.
func votes(ctx context.Context, c *testbed.Cluster, n *testbed.Node) bool {
	for _, m := range c.Nodes {
		s := testbed.Status(ctx, m)
		if s == nil || s.Leader == "" {
			continue
		}
		for _, w := range s.Nodes {
			if w.Name == n.Name {
				return w.Role == wire.RoleVoter && w.Healthy
			}
		}
	}
	return false
}

// memberCall does what an operator does: the call is repeated, at any node, until it
// is decided. A removal that is not found is one that an attempt before has done.
func memberCall(ctx context.Context, c *testbed.Cluster, method, path string) error {
	ctx, cancel := context.WithTimeout(ctx, memberBound)
	defer cancel()
	last := errors.New("no node runs")
	for i := 0; ; i++ {
		n := c.Nodes[i%len(c.Nodes)]
		if n.Running() {
			code, answer, err := send(ctx, c.Admin, method, n.URL()+path)
			last = fmt.Errorf("%s answered %d %s (%v)", n.Name, code, answer, err)
			if err == nil && (code == http.StatusOK || code == http.StatusNotFound && i > 0) {
				return nil
			}
		}
		if testbed.Sleep(ctx, 100*time.Millisecond) != nil {
			return last
		}
	}
}

func send(ctx context.Context, who testbed.Credentials, method, url string) (code int, answer string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := who.Unpooled().RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	var p wire.Problem
	if json.Unmarshal(b, &p) == nil && p.Code != "" {
		return resp.StatusCode, string(p.Code) + " " + p.Detail, err
	}
	return resp.StatusCode, string(b), err
}

func (a *changeMembers) Verdicts(e *judge.Evidence) []*check.Verdict { return nothingNoticed(e) }

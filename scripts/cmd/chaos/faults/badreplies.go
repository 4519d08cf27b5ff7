//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// badReplies is the fault unreliable-requests.
type badReplies struct {
	r *rand.Rand
	// repeated are the exchanges of the proxies' own that must be in the history.
	mu       sync.Mutex // guards repeated
	repeated int
}

func (a *badReplies) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	what := testbed.BadReply(a.r.IntN(int(testbed.BadReplyKinds)))
	p := testbed.Pick(a.r, c.Proxies)
	late := testbed.Between(a.r, 20*time.Millisecond, 3*time.Second)
	// Half of them come at once, so that they meet the client's own repetition.
	if a.r.IntN(2) == 0 {
		late /= 20
	}
	o := p.Order(what)
	if o == nil {
		return nil, testbed.ErrBusy
	}
	select {
	case <-o.Met:
	case <-time.After(testbed.MetBound):
		if p.Cancel(o) {
			return nil, testbed.ErrBusy // this node gets no mutations at present
		}
	case <-ctx.Done():
		p.Cancel(o)
		return nil, ctx.Err()
	}
	<-o.Met
	l := &landing{at: c.Recorder.Now(), what: fmt.Sprintf("%s: %s to %s", what, o.Path, p.Node.Name)}
	if what == testbed.HeldBack {
		l.hold, l.what = late, fmt.Sprintf("%s, %s late", l.what, late.Round(time.Millisecond))
	}
	l.heal = func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, testbed.LateBound)
		defer cancel()
		o.Send(ctx)
		if what != testbed.AnswerLost {
			a.mu.Lock()
			a.repeated++
			a.mu.Unlock()
		}
		return "met", nil
	}
	return l, nil
}

func (a *badReplies) Verdicts(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "what was repeated is in the history"}
	found, answered := 0, 0
	for _, x := range e.History.Exchanges {
		if strings.HasPrefix(x.Client, testbed.ProxyClient) {
			found++
			if x.End != 0 {
				answered++
			}
		}
	}
	if found != a.repeated {
		v.Find("the proxies sent %d requests of their own, and %d are recorded", a.repeated, found)
	}
	if answered == 0 && a.repeated > 0 {
		v.Find("none of %d was answered", a.repeated)
	}
	v.Note = fmt.Sprintf("%d requests repeated or sent late, %d answered", found, answered)
	return []*check.Verdict{v}
}

//go:build suite && linux

package lasting

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// holder is the label of every subject.
const holder = "subject"

// A cell is one subject at one moment of one disturbance. It has its own proxy, and its own names.
type cell struct {
	*testing.T
	column  *column
	subject subject
	moment  moment
	name    string
	want    outcome

	proxy *faultproxy.Proxy
	fault *faultproxy.Fault
	rival uint64 // the token with which the suite holds the lease; 0: it doesn't
	transcript
	stop       func()        // ends the context of a subject in Go
	checkpoint chan struct{} // closing it lets a leader that stops make its last write

	isReady, isDisturbed func()
}

// leave keeps the column from waiting for a cell that has failed, or that -run leaves out.
func (c *cell) leave() {
	c.isReady()
	c.isDisturbed()
}

func (c *cell) run(t *testing.T) {
	c.T = t
	t.Cleanup(func() {
		if t.Failed() || testing.Verbose() {
			t.Logf("%s has said:\n%s", c.name, c.text())
		}
	})
	d := c.column.disturbance
	c.openProxy()
	c.apply(d.prepareCell)
	c.arrange()
	c.isReady()

	c.await(c.column.begun)
	c.apply(d.beginCell)
	switch c.moment {
	case starts:
		c.subject.start(c)
	case stops:
		close(c.checkpoint)
	}
	if d.landed != nil {
		poll.Eventually(c, "the fault lands", func() bool { return d.landed(c) })
	}
	c.isDisturbed()

	c.await(c.column.ended)
	c.apply(d.endCell)
	c.judge()
}

func (c *cell) apply(step func(*cell)) {
	if step != nil {
		step(c)
	}
}

func (c *cell) await(phase <-chan struct{}) {
	select {
	case <-phase:
	case <-c.column.aborted:
		c.Fatal("the disturbance has failed")
	}
}

func (c *cell) openProxy() {
	c.proxy = faultproxy.New(faultproxy.Config{Default: c.relay, HideNodes: true, Record: true})
	c.Cleanup(c.proxy.Down)
	for _, n := range c.column.nodes {
		address := fmt.Sprint("127.0.0.1:", testtools.BasePort(c, 0))
		check(c, c.proxy.Open(&faultproxy.Front{Address: address, Node: n.HTTP}))
	}
}

// relay gives the manual's programs the cell's name in place of theirs, so that they can share a cluster as printed.
func (c *cell) relay(x *faultproxy.Exchange) {
	const printed = "billing"
	if !strings.Contains(x.URL.Path, printed) && !bytes.Contains(x.Content, []byte(printed)) {
		faultproxy.Pass(x)
		return
	}
	x.Reply(x.AskVia(x.Context(), renamer{printed, c.name}))
}

func (c *cell) endpoints() string {
	var urls []string
	for _, f := range c.proxy.Fronts() {
		urls = append(urls, f.URL())
	}
	return strings.Join(urls, ",")
}

// arrange brings the subject to its moment.
func (c *cell) arrange() {
	if c.moment != leads && c.moment != stops {
		c.take("before")
	}
	if c.moment == starts {
		return
	}
	c.column.starting <- struct{}{}
	defer func() { <-c.column.starting }()
	c.checkpoint = make(chan struct{})
	c.subject.start(c)
	poll.Eventually(c, "the subject "+string(c.moment), func() bool {
		if c.hasEnded() {
			c.Fatal("the subject has ended before the disturbance")
		}
		switch c.moment {
		case waits:
			return c.lease().QueueLength > 0 && c.hasReachedCluster()
		case observes:
			return c.said(c.subject.shows("before", c.rival))
		}
		return c.said("leads")
	})
	if c.moment == stops {
		c.stop()
	}
}

// judge runs after the disturbance.
func (c *cell) judge() {
	if c.moment == stops {
		c.judgeStop()
		return
	}
	goesOn := c.probe()
	poll.Eventually(c, "the subject goes on, or ends", func() bool { return c.hasEnded() || !c.mustEnd() && goesOn() })
	if !c.hasEnded() {
		return
	}
	if c.moment == waits && c.said("leads") { // the wait has lasted, and a busy machine may have cost the lease
		c.want = outcome{cause: c.subject.endsOnLoss}
	}
	c.wantCause(c.result())
}

func (c *cell) mustEnd() bool { return c.want.cause != "" && !c.want.maybe }

func (c *cell) wantCause(result error) {
	switch {
	case result == nil:
		c.Fatal("the subject has ended as if it had succeeded")
	case c.want.cause == "":
		c.Fatalf("the subject has ended, and should go on: %v", result)
	case !regexp.MustCompile(c.want.cause).MatchString(result.Error()):
		c.Fatalf("the subject has ended with %q, want %q", result, c.want.cause)
	}
}

// judgeStop wants nil if the last checkpoint was written, and else the error of that write.
func (c *cell) judgeStop() {
	poll.Eventually(c, "the subject stops", c.hasEnded)
	result := c.result()
	if c.said("checkpoint written") && result == nil && !c.mustEnd() {
		return
	}
	c.wantCause(result)
	if !errors.Is(result, errCheckpoint) {
		c.Fatalf("got %v, want the error of the checkpoint", result)
	}
}

// probe gives the subject something to do, and returns the check that it has done so.
func (c *cell) probe() (goesOn func() bool) {
	if c.rival != 0 {
		_, err := c.column.admin.Release(bounded(c), c.leaseName(), c.rival)
		if !errors.Is(err, client.ErrNotIssued) {
			check(c, err)
		}
	}
	if c.moment == observes {
		return c.probeObserver()
	}
	since := time.Now()
	version := c.progress()
	return func() bool {
		return c.renewed(since) && c.holds() && (!c.subject.writes || c.progress() > version)
	}
}

func (c *cell) probeObserver() (goesOn func() bool) {
	c.take("after")
	line := c.subject.shows("after", c.rival)
	return func() bool { return c.said(line) }
}

func (c *cell) leaseName() string { return c.name + c.subject.suffix }

// take has the suite hold the subject's lease.
func (c *cell) take(label string) {
	g, err := c.column.admin.Grant(bounded(c), c.leaseName(), client.TTL(time.Hour), client.Holder(label))
	check(c, err)
	c.rival = g.Token
}

func (c *cell) lease() *client.LeaseStatus {
	l, err := c.column.admin.GetLease(bounded(c), c.leaseName())
	if errors.Is(err, client.ErrNotFound) {
		return new(client.LeaseStatus)
	}
	check(c, err)
	return l
}

func (c *cell) holds() bool {
	l := c.lease()
	return l.Held && l.Holder == holder
}

// progress returns the version of the key that a leader keeps writing.
func (c *cell) progress() uint64 {
	key, err := c.column.admin.Get(bounded(c), c.name+"/progress")
	if errors.Is(err, client.ErrNotFound) {
		return 0
	}
	check(c, err)
	return key.Version
}

// renewed reports whether a renewal since then has extended a lease.
func (c *cell) renewed(since time.Time) bool {
	return slices.ContainsFunc(c.proxy.Seen(faultproxy.PathEndsWith("/renew")), func(x *faultproxy.Exchange) bool {
		return x.Arrived.After(since) && x.Status() == http.StatusOK && bytes.Contains(x.Answer().Body, []byte("expires_in_ms"))
	})
}

// hasReachedCluster reports whether a node has answered the subject. A waiter is queued before that, and until then
// its client takes a proxy's 404 for a mistyped endpoint.
func (c *cell) hasReachedCluster() bool {
	return slices.ContainsFunc(c.proxy.Seen(faultproxy.Everything), func(x *faultproxy.Exchange) bool {
		decided := x.Status() == http.StatusOK || x.Status() == http.StatusConflict
		return strings.HasPrefix(x.URL.Path, "/v1/") && decided && x.Closed()
	})
}

// awaitsAnswer reports whether a matching request is open.
func (c *cell) awaitsAnswer(match faultproxy.Match) bool {
	return len(c.proxy.Seen(func(x *faultproxy.Exchange) bool { return match(x) && !x.Closed() })) > 0
}

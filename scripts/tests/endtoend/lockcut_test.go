package endtoend

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// ticking writes the time, in nanoseconds, about every 5 ms, and cannot be talked
// out of it.
const ticking = `trap "" TERM INT HUP; echo $$; while :; do date +%s%N; sleep 0.01; done`

// stamp is the time in a line of that output.
func stamp(t *testing.T, line string) time.Time {
	t.Helper()
	n, err := strconv.ParseInt(line, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return time.Unix(0, n)
}

// All nodes stop: the lease cannot be renewed, and a command that does not listen
// to a TERM is gone before its lease could be another's.
func TestP7_CommandIsGoneWhenNoNodeAnswers(t *testing.T) {
	t.Parallel()
	const ttl = 10 * time.Second // its margin must outlast the delays of a busy machine
	c := testtools.StartNodes(t, 3)
	l := cli.LockAt(t, c, "frozen", "--ttl", ttl.String(), "--", "sh", "-c", ticking)
	l.Lines(3)
	for _, n := range c.Nodes {
		c.Pause(n)
	}
	stopped := time.Now()
	l.WantExit(cli.ExitLost)
	gone := time.Now()
	for _, n := range c.Nodes {
		c.Resume(n)
	}
	lines := l.Written()
	pid, _ := strconv.Atoi(lines[0])
	cli.WantGone(t, []int{pid})
	// No renewal was granted after the stop, and the margin is a tenth of the TTL.
	if last, bound := stamp(t, lines[len(lines)-1]), stopped.Add(ttl*95/100); last.After(bound) {
		t.Errorf("last output %s after the nodes stopped, with a TTL of %s", last.Sub(stopped), ttl)
	}
	// lock asks its command to end a fifth of the TTL before the loss.
	if d := gone.Sub(stopped); d < ttl/5 {
		t.Errorf("lost %s after the nodes stopped: that is too early", d)
	}
	for _, want := range []string{"cannot be renewed", "frozen"} {
		if !strings.Contains(l.Stderr.String(), want) {
			t.Errorf("no %q in stderr: %s", want, l.Stderr)
		}
	}
}

func TestC28_LockSaysWhyItCannotRenew(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	l := cli.LockAt(t, c, "job", "--ttl", "15s", "--", "sh", "-c", ticking)
	l.Lines(3)
	c.Kill(c.Nodes[0], c.Nodes[2])
	l.WantExit(cli.ExitLost)
	_, message, _ := strings.Cut(l.Stderr.String(), "cannot be renewed")
	message, _, _ = strings.Cut(message, "\n")
	for _, want := range []string{"no_leader", c.Nodes[0].HTTP, c.Nodes[2].HTTP} {
		if !strings.Contains(message, want) {
			t.Errorf("no %q in stderr: %s", want, l.Stderr)
		}
	}
}

// Two hosts, one name: the first is cut off from all nodes. Its command's last
// output is before the first output of the second's. FENCEPOST_TEST_CUTS sets how
// many runs there are (such as 50), and shortens the TTL for an idle machine.
func TestP7_CutOffCommandEndsBeforeTheNextBegins(t *testing.T) {
	t.Parallel()
	runs, ttl := 2, "6s" // the margin, a tenth, must outlast the delays of a busy machine
	if s := os.Getenv("FENCEPOST_TEST_CUTS"); s != "" {
		ttl = "1s"
		var err error
		if runs, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	c := testtools.StartNodes(t, 3)
	least, most := time.Hour, time.Duration(0)
	for i := range runs {
		gap := cutOff(t, c, fmt.Sprintf("cut-%d", i), ttl)
		if gap <= 0 {
			t.Errorf("run %d: the first command wrote until %s after the second began", i, -gap)
		}
		least, most = min(least, gap), max(most, gap)
	}
	t.Logf("%d runs: from the first command's last output to the second's first %s to %s", runs, least, most)
}

// cutOff is one run; it returns the time between the two commands.
func cutOff(t *testing.T, c *nodes.TestCluster, name, ttl string) time.Duration {
	t.Helper()
	var cables []*faultproxy.TCP
	var urls []string
	for _, n := range c.Nodes {
		w, err := faultproxy.NewTCP(n.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		cables = append(cables, w)
		urls = append(urls, fmt.Sprint("http://127.0.0.1:", w.Port()))
	}
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+strings.Join(urls, ","))
	first := cli.StartLock(t, c.Program, env, name, "--ttl", ttl, "--", "sh", "-c", ticking)
	first.Lines(3)
	second := cli.LockAt(t, c, name, "--ttl", ttl, "--", "date", "+%s%N")
	c.API.AwaitQueue(name, 1)
	for _, w := range cables {
		w.Silence()
	}
	second.WantExit(0)
	first.WantExit(cli.ExitLost)
	lines := first.Written()
	pid, _ := strconv.Atoi(lines[0])
	cli.WantGone(t, []int{pid})
	return stamp(t, second.Written()[0]).Sub(stamp(t, lines[len(lines)-1]))
}

//go:build suite

package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// An electorate is three nodes with TLS and the default timeouts.
type electorate struct{ *nodes.TestCluster }

func startElectorate(t testing.TB, v *version) electorate {
	config := nodes.Config{Program: v.program, TLS: true, Flags: []string{"--disk-bound=1h"}}
	return electorate{nodes.Start(t, config)}
}

// awaitLeader returns a leader above a term, once it has granted a lease.
func (c electorate) awaitLeader(above uint64) (leader *nodes.Node, term uint64) {
	ctx, cancel := context.WithTimeout(c.T.Context(), patience)
	defer cancel()
	for granted := false; !granted; {
		var err error
		leader, term, err = c.WaitLeader(ctx, above)
		if err != nil {
			c.T.Fatal(err)
		}
		path := fmt.Sprintf("/v1/leases/%d/acquire", time.Now().UnixNano())
		granted = leader.DoContext(ctx, "POST", path, `{"holder":"h","ttl_ms":3600000}`).Status == 200
	}
	return leader, term
}

// slowDown makes each flush of a node take 300 ms. heal fails the test unless one has.
func (c electorate) slowDown(n *nodes.Node) (heal func()) {
	testtools.Need(c.T, "strace")
	trace := filepath.Join(c.T.TempDir(), "trace")
	var strace nodes.Process
	strace.Name = "strace"
	strace.Log = trace + ".log"
	strace.EndWith(c.T)
	err := strace.Launch(exec.Command("strace", "-f", "-o", trace, "-p", strconv.Itoa(n.PID()),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=300000"), true)
	if err != nil {
		c.T.Fatal(err)
	}
	poll.Within(c.T, patience, "a flush is slow", func() bool {
		c.awaitLeader(0)
		calls, _ := os.ReadFile(trace)
		return strings.Contains(string(calls), "(DELAYED)")
	})
	return func() {
		if err := strace.Kill(); err != nil {
			c.T.Fatal(err)
		}
	}
}

// restartAhead restarts the leader at once, and returns when it was killed. The quick follower then lacks
// an entry, so only the leader and the slow follower can win.
func (c electorate) restartAhead(leader, quick *nodes.Node) (killed time.Time) {
	c.Pause(quick)
	for i := range 2 { // the first may wait in the follower's socket
		leader.Do("POST", fmt.Sprintf("/v1/leases/ahead%d-%d/acquire", i, time.Now().UnixNano()), `{"holder":"h","ttl_ms":3600000}`)
	}
	killed = time.Now()
	c.Kill(leader)
	c.Resume(quick)
	c.Launch(leader)
	return killed
}

// The followers are of the newest release, and then of this version.
func TestP8_AProvenLeaderRestartsBesideASlowFollower(t *testing.T) {
	forEach(t, []*version{releases[len(releases)-1], current}, func(t *testing.T, followers *version) {
		c := startElectorate(t, followers)
		leader := c.Nodes[0]
		leader.Program = current.program
		c.Restart(leader)
		heal := c.slowDown(c.Nodes[1])
		defer heal()
		var term uint64
		var firstGrant time.Time // of that term
		poll.Within(t, patience, "n1 has granted leases for ten seconds of one term", func() bool {
			asked := time.Now()
			now, nowTerm := c.awaitLeader(0)
			if now != leader {
				now.Do("POST", "/v1/cluster/transfer", `{"to":"n1"}`)
			}
			if nowTerm != term {
				term = nowTerm
				firstGrant = time.Now()
			}
			return now == leader && asked.Sub(firstGrant) > 10*time.Second
		})

		before := len(leader.Logs())
		c.restartAhead(leader, c.Nodes[2])
		c.awaitLeader(term)
		if logs := leader.Logs()[before:]; strings.Contains(logs, "before its restart") {
			t.Errorf("the restarted leader has abstained:\n%s", logs)
		}

		leader.Program = followers.program // what a proven leader has stored still opens
		c.Restart(leader)
	})
}

// BenchmarkOutage compares the median outages of this version and the newest release, which take turns.
//
//	make compat SAMPLE_SEED=0 TESTFLAGS='-run ^$$ -bench Outage -benchtime 15x'
func BenchmarkOutage(b *testing.B) {
	for name, measure := range map[string]func(electorate) time.Duration{
		"killed leader":                  electorate.killLeader,
		"restart beside a slow follower": electorate.restartBesideSlowFollower,
	} {
		b.Run(name, func(b *testing.B) {
			ours := startElectorate(b, current)
			released := startElectorate(b, releases[len(releases)-1])
			var ourOutages, releasedOutages []time.Duration
			for b.Loop() {
				ourOutages = append(ourOutages, measure(ours))
				releasedOutages = append(releasedOutages, measure(released))
			}
			b.ReportMetric(medianSeconds(ourOutages), "s")
			b.ReportMetric(medianSeconds(releasedOutages), "released-s")
			b.ReportMetric(medianSeconds(ourOutages)/medianSeconds(releasedOutages), "ratio")
		})
	}
}

func medianSeconds(outages []time.Duration) float64 {
	slices.Sort(outages)
	return outages[len(outages)/2].Seconds()
}

func (c electorate) killLeader() time.Duration {
	leader, term := c.awaitLeader(0)
	began := time.Now()
	c.Kill(leader)
	c.awaitLeader(term)
	outage := time.Since(began)
	c.Restart(leader)
	c.AwaitHealthy()
	return outage
}

func (c electorate) restartBesideSlowFollower() time.Duration {
	time.Sleep(11 * time.Second) // the leader proves itself
	followers := c.Followers()
	heal := c.slowDown(followers[0])
	leader, term := c.awaitLeader(0)
	began := c.restartAhead(leader, followers[1])
	c.awaitLeader(term)
	outage := time.Since(began)
	heal()
	c.AwaitHealthy()
	return outage
}

package endtoend

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// startEmpty kills all nodes, deletes their data, and starts them again.
func startEmpty(c *nodes.TestCluster) {
	c.T.Helper()
	c.Kill(c.Nodes...)
	for _, n := range c.Nodes {
		if err := os.RemoveAll(n.Dir); err != nil {
			c.T.Fatal(err)
		}
	}
	c.Launch(c.Nodes...)
}

func TestP1_TokensGrowWhenAllNodesStartEmpty(t *testing.T) {
	t.Parallel()
	rounds := 10
	if testing.Short() {
		rounds = 2
	}
	for _, count := range []int{1, 3} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := testtools.StartNodes(t, count)
			var mu sync.Mutex // guards greatest and grants
			var greatest uint64
			grants := map[string]int{} // by cluster id
			var names atomic.Int64
			ctx, stop := context.WithCancel(t.Context())
			var clients sync.WaitGroup
			defer clients.Wait()
			defer stop()
			for i := range 3 {
				clients.Go(func() {
					for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
						mu.Lock()
						earlier := greatest
						mu.Unlock()
						a := c.Nodes[i%count].DoContext(ctx, "POST", fmt.Sprintf("/v1/leases/job%d/acquire", names.Add(1)), `{"holder":"h","ttl_ms":1000}`)
						if a.Err != nil || a.Status != 200 {
							continue
						}
						if a.Number("token") <= earlier {
							t.Errorf("got token %d after token %d", a.Number("token"), earlier)
							return
						}
						mu.Lock()
						greatest = max(greatest, a.Number("token"))
						grants[a.Header.Get("Fencepost-Cluster")]++
						mu.Unlock()
					}
				})
			}
			for round := range rounds + 1 {
				if round > 0 {
					startEmpty(c)
				}
				poll.Eventually(t, "each cluster so far has granted 20 leases", func() bool {
					mu.Lock()
					defer mu.Unlock()
					busy := 0
					for _, granted := range grants {
						busy += min(granted/20, 1)
					}
					return busy > round || t.Failed()
				})
			}
		})
	}
}

func TestP5_P13_AnOldHolderAndAnOldWatchMeetAnEmptyCluster(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	old := c.API.Acquire("db", time.Hour)
	startEmpty(c)
	token := c.API.Acquire("db", time.Hour)
	nodes.Expect(t, "the new holder's write", c.API.Put("k", token, "new"), 200, "", "")

	write := c.API.Put("k", old, "old", "Fencing-Guard", "held")
	nodes.Expect(t, "the old holder's write", write, 412, "stale_token", "not_on_record")
	renewal := c.API.Do("POST", "/v1/leases/db/renew", fmt.Sprintf(`{"token":%d}`, old))
	nodes.Expect(t, "the old holder's renewal", renewal, 409, "lease_lost", "restored")
	c.API.Release("db", old)
	wantHeld(c, "db", token)

	var kinds []string
	for e, err := range connect(c, c.Nodes[0]).Watch(t.Context(), client.Watch{From: old + 1, UntilNow: true}) {
		if err != nil {
			t.Fatal(err)
		}
		kinds = append(kinds, e.Kind)
	}
	if got, want := strings.Join(kinds, " "), "restored granted put refused"; got != want {
		t.Errorf("the watch got %q, want %q", got, want)
	}

	events := cli.Expect(t, cli.ExitDone, "restored", "watch", "--no-follow", "--endpoints", c.Endpoints())
	c.AwaitHealthy()
	status := cli.Expect(t, cli.ExitDone, "no backup", "cluster", "status", "--endpoints", c.Endpoints())
	claim := regexp.MustCompile(`backup (was|has)|was restored`)
	for _, text := range []string{write.Text("detail"), renewal.Text("detail"), events, status} {
		if claim.MatchString(text) || text == "" {
			t.Errorf("a new cluster says: %q", text)
		}
	}
}

// The node has started without its volume, and gets it back.
func TestP13_AWatchIsToldWhenAClusterWithLowerIndexesReturns(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	c.Kill(c.Nodes...)
	if err := os.Rename(c.Nodes[0].Dir, c.Nodes[0].Dir+".volume"); err != nil {
		t.Fatal(err)
	}
	c.Launch(c.Nodes...)
	position := c.API.Acquire("of the empty cluster", time.Hour)
	c.Kill(c.Nodes...)
	copyDirs(c, ".volume", "")
	c.Launch(c.Nodes...)
	token := c.API.Acquire("of the real cluster", time.Hour)

	resumed := c.API.Do("GET", "/v1/watch?follow=false", "", "Last-Event-ID", fmt.Sprint(position))
	nodes.Expect(t, "the watch", resumed, 410, "compacted", "")
	if oldest := resumed.Number("oldest"); oldest > token {
		t.Errorf("it is sent to index %d, beyond %d", oldest, token)
	}
}

// A large --above leaves the index where a founding by a clock that is a year ahead would.
func TestP1_AnIndexAheadOfTheClockNeedsAbove(t *testing.T) {
	t.Parallel()
	const ahead, aYear = "more than a day ahead", 365 * 24 * 3600 << 22
	c := testtools.StartNodes(t, 1)
	file, at := filepath.Join(t.TempDir(), "backup"), "--endpoints="+c.Endpoints()
	advised := func(exitCode int, args ...string) string {
		t.Helper()
		return regexp.MustCompile(`--above (\d+)`).FindStringSubmatch(cli.Expect(t, exitCode, ahead, args...))[1]
	}
	if status := cli.Expect(t, cli.ExitDone, "OK", "cluster", "status", at); strings.Contains(status, ahead) {
		t.Errorf("a new cluster's status: %s", status)
	}
	cli.Expect(t, cli.ExitDone, "", "snapshot", "save", file, at)
	cli.Expect(t, cli.ExitDone, "", "snapshot", "restore", file, "--yes", fmt.Sprint("--above=", c.API.Acquire("first", time.Hour)+aYear), at)
	cli.Expect(t, cli.ExitDone, ahead, "cluster", "status", at)
	cli.Expect(t, cli.ExitDone, "", "snapshot", "save", file, at)
	earlier := c.API.Acquire("before the restore", time.Hour)

	startEmpty(c)
	c.AwaitReady(c.Nodes...)
	restore := []string{"snapshot", "restore", file, "--yes", "--force", at}
	cli.Expect(t, cli.ExitDone, "", append(restore, "--above", advised(cli.ExitUsage, restore...))...)
	restored := c.API.Acquire("after the restore", time.Hour)

	c.Kill(c.Nodes...)
	recovery := []string{"recover", "--data-dir", c.Nodes[0].Dir, "--yes"}
	cli.Expect(t, cli.ExitDone, "", append(recovery, "--above", advised(cli.ExitRefused, recovery...))...)
	c.Launch(c.Nodes...)
	if recovered := c.API.Acquire("after the recovery", time.Hour); earlier >= restored || restored >= recovered {
		t.Errorf("got the tokens %d, %d and %d", earlier, restored, recovered)
	}
}

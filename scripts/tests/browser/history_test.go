package browser_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/browser"
)

// unrelated makes so many operations: on leases of ever new names, each with some writes.
func (c *cluster) unrelated(operations int) {
	const workers, writes = 250, 8
	fp, err := client.New(c.URLs())
	if err != nil {
		c.t.Fatal(err)
	}
	defer fp.Close()
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := 0; i < operations/workers/(writes+2); i++ {
				l, err := fp.Acquire(c.t.Context(), fmt.Sprintf("orders/%d/%d", w, i), client.TTL(time.Hour))
				for j := 0; j < writes && err == nil; j++ {
					_, err = fp.Put(c.t.Context(), fmt.Sprintf("orders/%d/%d", w, i), []byte("x"), client.Write{Token: l.Token()})
				}
				if err == nil {
					err = l.Release(c.t.Context())
				}
				if err != nil {
					c.t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// awaitSnapshotsAfter keeps the cluster busy until each node has a snapshot beyond a Raft index.
func (c *cluster) awaitSnapshotsAfter(index uint64) {
	isLater := func(path string) bool {
		var term, last uint64
		_, err := fmt.Sscanf(filepath.Base(path), "%d-%d-", &term, &last)
		return err == nil && last > index
	}
	for _, n := range c.Nodes {
		poll.Eventually(c.t, n.Name+" has a snapshot", func() bool {
			c.API.Release("filler", c.API.Acquire("filler", time.Hour))
			complete, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]"))
			return slices.ContainsFunc(complete, isLater)
		})
	}
}

// The morning after: FENCEPOST_TEST_OPERATIONS (100,000) have happened since, and all nodes were killed.
func TestLastNightsHolderIsShown(t *testing.T) {
	operations := 100_000
	if given := os.Getenv("FENCEPOST_TEST_OPERATIONS"); given != "" {
		if _, err := fmt.Sscan(given, &operations); err != nil {
			t.Fatal(err)
		}
	}
	b := browser.Start(t)
	c := start(t, nodes.Config{Flags: []string{"--snapshot-entries", "1000"}})
	late := c.API.Do("POST", "/v1/leases/nightly/acquire", `{"holder":"<b>batch-1</b>","ttl_ms":1000}`).Number("token")
	next := c.API.Do("POST", "/v1/leases/nightly/acquire", `{"holder":"batch-2","ttl_ms":600000,"wait_ms":60000}`).Number("token")
	if a := c.API.Put("reports/today", late, "too late"); a.Status != 412 {
		t.Fatalf("a late write: %s", a)
	}
	c.API.Release("nightly", next)
	c.unrelated(operations)
	// A node that starts replays the events since its snapshot. Fewer than 100 entries came before the first grant.
	c.awaitSnapshotsAfter(100 + next - late + 100)
	c.Kill(c.Nodes...)
	c.StartAll()

	for _, n := range c.Nodes {
		if _, err := n.Get(t.Context(), fmt.Sprintf("/v1/watch?follow=false&prefix=nightly&from=%d", next)); err == nil || !strings.Contains(err.Error(), "410") {
			t.Fatalf("%s still has last night's events: %v", n.Name, err)
		}
		out, err := exec.Command(testtools.Program(t), "history", "nightly", "--since", "12h", "--timeout", "1m", "--endpoints", n.URL()).CombinedOutput()
		if err != nil || !regexp.MustCompile(`(?s)batch-1.*expired.*batch-2.*released.*batch-1.* nightly .*reports/today`).Match(out) {
			t.Errorf("history at %s: %v\n%s", n.Name, err, out)
		}
	}
	p := openPage(b, c.Nodes[0], "#/leases/nightly")
	p.Await("the holders and their ends are shown", `/batch-2[^]*released[^]*<b>batch-1<.b>[^]*expired/.test(document.querySelector('.history')?.innerText)`)
	p.Await("the refusal names the writer", `/<b>batch-1<.b> wanted to write reports.today/.test(document.querySelector('.history .refused')?.innerText)`)
	p.Must(`location.hash = '#/refusals'`, nil)
	p.Await("the list has writer, lease and reason", `/batch-1[^]*nightly[^]*the lease had ended/.test(`+row+`('reports/today'))`)
	p.Must(`document.querySelector('a.row').click()`, nil)
	p.Await("it says who held the lease then", `document.querySelector('.detail')?.innerText.includes('lease nightly, by batch-2 with token')`)
}

func TestWebPageSaysWhatIsMissing(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1, Flags: []string{"--max-history-bytes", "0"}})
	c.API.Acquire("db", time.Hour)
	p := openPage(b, c.Nodes[0], "#/refusals")
	p.Await("it doesn't claim that nothing was refused", `document.querySelector('.gap') && document.body.innerText.includes('No refused write is on record')`)
	p.Must(`location.hash = '#/leases/db'`, nil)
	p.Await("the present holder and the gap are shown", `document.querySelector('.history .now') && document.querySelector('.detail .gap')?.innerText.includes('may be missing')`)
}

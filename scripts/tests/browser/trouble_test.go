package browser_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/browser"
)

func (c *cluster) command(args ...string) {
	c.t.Helper()
	if out, err := exec.Command(testtools.Program(c.t), append(args, "--timeout", "1m", "--endpoints", c.Nodes[0].URL())...).CombinedOutput(); err != nil {
		c.t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

func TestWebPageShowsABlockedLease(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("new", c.API.Acquire("db", time.Hour), "x", "Fencing-Lease", "other")
	c.API.Do("LOCK", "/tf/net", `{"ID":"1","Who":"stuck"}`)
	c.API.Do("UNLOCK", "/tf/net", "")
	p := openPage(b, c.Nodes[0], "#/leases/tf%2Fnet")
	p.Await("the forced end is shown", `/stuck[^]*released by force/.test(document.querySelector('.history')?.innerText)`)

	p.Must(`location.hash = '#/leases/db'`, nil)
	p.Await("a write that names another lease is not blamed on its key", `document.querySelector('.history .refused')?.innerText.includes('the token is of the wrong lease')`)
	backup := filepath.Join(t.TempDir(), "backup.fp")
	c.command("snapshot", "save", backup)
	c.command("snapshot", "restore", backup, "--yes", "--force")
	p.Await("the list says so", row+`('db')?.includes('blocked')`)
	p.Await("it says why, and what to do", `/Blocked for[^]*fencepost unblock[^]*ended by a restore/.test(document.querySelector('.detail').innerText)`)
	skipTenMinutes(p)
	p.Must(`import('./static/store.js').then(store => store.forgetEnded())`, nil) // as the page does once a minute
	p.Must(`new Promise(drawn => setTimeout(drawn, 700))`, nil)
	p.Await("it stays in the list", row+`('db')?.includes('blocked')`)
	c.API.Do("POST", "/v1/unblock", `{"name":"db"}`)
	p.Await("it is free at once", row+`('db')?.includes('free') && document.querySelector('.detail').innerText.includes('Nobody holds it')`)
}

func TestWebPageSaysWhyThereIsNoLeader(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	stays, others := c.Leader(), c.Followers()
	p := openPage(b, stays, "#/nodes")
	c.Kill(others...)
	p.Await("it names the nodes", fmt.Sprintf(`/No leader[^]*%s does not answer/.test(document.body.innerText) && !document.body.innerText.includes('electing')`, others[0].Name))
	says(p, ".top nav", `0 of 3 ready`)
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	c.StartAll()
	p.Await("the warning clears", `!document.body.innerText.includes('No leader')`)
}

// So it is when all Raft certificates have expired, and the cluster goes on over its open connections.
func TestWebPageDoesNotCallAClusterWithALeaderStopped(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	status := c.API.Do("GET", "/v1/cluster", "")
	status.List("nodes")[0]["healthy"] = false
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/v1/cluster" {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		return json.NewEncoder(w).Encode(status.Body) == nil
	})
	says(b.Open(base+"/ui/#/nodes", 1280, 860), "main", "still has a leader")
}

func TestWebPageTellsRefusalsOfOneEntryApart(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.API.Acquire("db", time.Hour)
	c.API.Release("db", token)
	fp, err := client.New(c.URLs())
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	var keys []string
	poll.Eventually(t, "two refused writes share an entry", func() bool {
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() { _, _ = fp.Put(t.Context(), fmt.Sprint("late/", i), nil, client.Write{Token: token}) }) // refused
		}
		wg.Wait()
		listed, err := fp.Refusals(t.Context(), "", client.Past{Limit: 20})
		if err != nil {
			return false
		}
		for i, r := range listed.Refusals[1:] {
			if before := listed.Refusals[i]; before.Index == r.Index {
				keys = []string{before.Key, r.Key}
			}
		}
		return keys != nil
	})
	p := openPage(b, c.Nodes[0], "#/refusals")
	for _, key := range keys {
		p.Await("it is listed", fmt.Sprintf(row+`(%q)`, key))
		p.Must(fmt.Sprintf(`[...document.querySelectorAll('a.row')].find(a => a.innerText === %q).click()`, key), nil)
		p.Await("it opens "+key, fmt.Sprintf(`document.querySelector('.detail h1')?.innerText === %q && document.querySelectorAll('tr[aria-current]').length === 1`, key))
	}
}

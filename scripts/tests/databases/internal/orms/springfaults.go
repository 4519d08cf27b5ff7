package orms

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// The moments that only the Boot application has.
const (
	beforeStatements moment = "before the first statement"
	afterCommit      moment = "after the commit"
)

var bootMoments = []moment{afterCommit, beforeStatements, inTransaction, beforeCommit}

// A fleet is copies of the Boot application in testdata/orms/java, which run one scheduled job on a cluster of three nodes.
type fleet struct {
	t       *testing.T
	cluster *nodes.TestCluster
	db      *database
	copies  []*bootCopy
	trap    atomic.Pointer[bootTrap]
	repeats atomic.Int64   // runs that found their period committed
	ends    map[string]int // how the runs of paused holders ended
}

type bootCopy struct {
	*nodes.Process
	mu   sync.Mutex // guards ends
	ends []string   // of all its runs
}

// A bootTrap holds the next copy that comes to a moment.
type bootTrap struct {
	at     moment
	caught chan bootHolder
	open   chan struct{}
}

type bootHolder struct {
	*bootCopy
	token uint64
}

// A bootFault pauses the holder until a successor has committed.
type bootFault struct {
	at moment
	// expires says that the lease runs out. Otherwise it is released behind the holder's back, which only the database can notice in time.
	expires bool
	// The leader is killed while the holder is paused, or just as it continues.
	killDuring, killAfter bool
}

// BootFaults runs three copies of a Boot application. That many times, it pauses the holder and kills the cluster's leader.
// No transaction may commit after one of a newer holder, and no period may commit twice.
func BootFaults(t *testing.T, tools *Tools, server *Server, faults int, seed uint64) {
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	f := newFleet(t, tools, server, 3)
	for _, i := range random.Perm(faults) {
		during := random.IntN(2) == 0
		f.survive(bootFault{at: bootMoments[i%len(bootMoments)], expires: i%5 == 4, killDuring: during, killAfter: !during})
	}
	// The clock decides whether a successor has the same period, and whether a renewal comes before the database's refusal.
	const extraPauses = 20
	for i := 0; i < extraPauses && f.repeats.Load() == 0; i++ {
		f.survive(bootFault{at: afterCommit})
	}
	for i := 0; i < extraPauses && f.ends["stale"] == 0; i++ {
		f.survive(bootFault{at: beforeStatements})
	}
	if f.repeats.Load() == 0 || f.ends["stale"] == 0 {
		t.Errorf("%d committed periods were run again, and the database refused %d holders; want some of both", f.repeats.Load(), f.ends["stale"])
	}

	if n := f.db.backwards(t); n > 0 {
		t.Errorf("%d rows have an older token than a row before them", n)
	}
	const notOnce = `SELECT period FROM (SELECT split_part(label, ' ', 2) AS period, label, token FROM entries WHERE label <> 'attempt') e
		GROUP BY period HAVING count(*) <> 2 OR count(DISTINCT label) <> 2 OR count(DISTINCT token) <> 1`
	if periods := column[string](t, f.db, notOnce); len(periods) > 0 {
		t.Errorf("the periods %v were committed twice, or in part", periods)
	}
	t.Logf("%d pauses and leader kills; %d periods, of which %d were run again; the paused runs ended as %v",
		faults, f.db.number(t, "SELECT count(*) FROM paid_periods"), f.repeats.Load(), f.ends)
}

// BootFaultsWithoutTheFence is the control of BootFaults: its checks must catch an application that fences no data source.
func BootFaultsWithoutTheFence(t *testing.T, tools *Tools, server *Server) {
	f := newFleet(t, tools, server, 2, "--fencepost.fence.data-sources=")
	const attempts = 5 // the interrupt that follows a loss may stop a job by luck
	late := 0
	for i := 0; i < attempts && late == 0; i++ {
		late = f.strike(bootFault{at: beforeStatements})
	}
	if n := f.db.backwards(t); late == 0 || n == 0 {
		t.Errorf("%d rows came late, and %d are out of order; want some of both", late, n)
	}
}

func newFleet(t *testing.T, tools *Tools, server *Server, copies int, flags ...string) *fleet {
	java := tools.Java(t, "payroll.Application")
	f := &fleet{
		t:       t,
		cluster: nodes.Start(t, nodes.Config{Program: tools.Program(t), Flags: nodes.StableFlags()}),
		db:      server.newDatabase(t, tools, hasty),
		ends:    map[string]int{},
	}
	f.db.exec(t, "CREATE TABLE paid_periods (period timestamptz PRIMARY KEY); GRANT ALL ON paid_periods TO app")
	for i := range copies {
		c := &bootCopy{Process: &nodes.Process{Name: fmt.Sprint("copy", i), Log: filepath.Join(t.TempDir(), "log")}}
		reports := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { f.hear(c, r) }))
		t.Cleanup(reports.Close)
		cmd := exec.Command(java.Path, slices.Concat(java.Args[1:], f.db.bootFlags(), flags)...)
		cmd.Args = append(cmd.Args, "--test.url="+reports.URL, "--fencepost.endpoints="+f.cluster.Endpoints())
		cmd.Env = withoutFencepostSettings()
		if err := c.Launch(cmd, false); err != nil {
			t.Fatal(err)
		}
		c.EndWith(t)
		f.copies = append(f.copies, c)
	}
	for _, c := range f.copies {
		f.awaitEnd(c, 0)
	}
	return f
}

// bootFlags point a Boot application to the database, which is PostgreSQL.
func (db *database) bootFlags() []string {
	return []string{"--spring.datasource.url=" + db.jdbcURL(), "--spring.datasource.username=app", "--spring.datasource.hikari.minimum-idle=1"}
}

func (db *database) jdbcURL() string {
	scheme := "mariadb" // this driver also serves MySQL, whose own is under the GPL
	if db.server.Dialect == guard.Postgres {
		scheme = "postgresql"
	}
	return fmt.Sprintf("jdbc:%s://127.0.0.1:%d/%s", scheme, db.server.Port, db.name)
}

func withoutFencepostSettings() []string {
	return slices.DeleteFunc(os.Environ(), func(pair string) bool { return strings.HasPrefix(pair, "FENCEPOST_") })
}

// hear takes a report of a copy, which waits for the answer.
func (f *fleet) hear(c *bootCopy, r *http.Request) {
	event := r.FormValue("event")
	if outcome, ok := strings.CutPrefix(event, "ended "); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ends = append(c.ends, outcome)
		return
	}
	if event == "repeat" {
		f.repeats.Add(1)
	}
	trap := f.trap.Load()
	if trap == nil || trap.at != moment(event) || !f.trap.CompareAndSwap(trap, nil) {
		return
	}
	token, err := strconv.ParseUint(r.FormValue("token"), 10, 64)
	if err != nil {
		f.t.Error(err)
	}
	trap.caught <- bootHolder{c, token}
	select {
	case <-trap.open:
	case <-f.t.Context().Done():
	}
}

func (c *bootCopy) endedRuns() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.ends)
}

// awaitEnd returns the outcome of a copy's run with that index.
func (f *fleet) awaitEnd(c *bootCopy, run int) string {
	poll.Within(f.t, startPatience, "a run of "+c.Name+" has ended", func() bool {
		if !c.Running() {
			f.t.Fatalf("%s has exited:\n%s", c.Name, c.LogTail())
		}
		return len(c.endedRuns()) > run
	})
	return c.endedRuns()[run]
}

func (f *fleet) survive(fault bootFault) {
	if late := f.strike(fault); late > 0 {
		f.t.Fatalf("after %+v, the former holder committed %d rows", fault, late)
	}
}

// strike causes a fault, and returns how many rows the former holder has committed after its successor's first.
func (f *fleet) strike(fault bootFault) (late int) {
	trap := &bootTrap{at: fault.at, caught: make(chan bootHolder, 1), open: make(chan struct{})}
	f.trap.Store(trap)
	var holder bootHolder
	select {
	case holder = <-trap.caught:
	case <-time.After(patience):
		f.t.Fatalf("no holder was seen %s for %s", fault.at, patience)
	}
	run := len(holder.endedRuns())
	if err := holder.Pause(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	close(trap.open)

	if fault.killDuring {
		f.cluster.Kill(f.cluster.Leader())
	}
	if !fault.expires {
		f.cluster.API.Release(crewLease, holder.token) // after a stall, it has expired by now
	}
	poll.Eventually(f.t, "a successor has committed", func() bool {
		return f.db.number(f.t, "SELECT count(*) FROM entries WHERE token > %d", holder.token) > 0
	})
	formerRows := func() int { return f.db.number(f.t, "SELECT count(*) FROM entries WHERE token = %d", holder.token) }
	before := formerRows()

	if fault.killAfter {
		f.cluster.Kill(f.cluster.Leader())
	}
	if err := holder.Resume(); err != nil {
		f.t.Fatal(err)
	}
	outcome := f.awaitEnd(holder.bootCopy, run)
	f.ends[outcome]++
	if outcome == "done" {
		f.t.Errorf("after %+v, the former holder's run reported success", fault)
	}
	f.cluster.StartAll()
	return formerRows() - before
}

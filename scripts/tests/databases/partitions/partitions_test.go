package partitions

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/guard"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

const fewestWorkers, mostWorkers = 3, 10

// The group grows by the first list of events until it has mostWorkers, and then shrinks by the second.
var (
	growing   = []string{"join", "join", "pause", "join", "leave", "join", "join", "kill"}
	shrinking = []string{"kill", "leave", "pause", "join", "leave", "kill"}
)

// 'make partitions' runs this. FENCEPOST_TEST_FAULTS sets the number of events, from 10 up.
func TestP4_PartitionsCommitEveryItemOnce(t *testing.T) {
	events := must.Get(strconv.Atoi(cmp.Or(os.Getenv("FENCEPOST_TEST_FAULTS"), "100")))
	began, f := time.Now(), newFleet(t)
	for range fewestWorkers {
		f.join()
	}
	f.awaitEvenShares()

	landed, script, step := map[string]int{}, growing, 0
	do := map[string]func(){"join": f.join, "leave": f.leave, "kill": f.kill, "pause": f.pause}
	for i := range events {
		pace := time.After(600 * time.Millisecond) // most events come while the last is still being handled
		f.addItems()
		restart := func() {}
		if i%10 == 4 {
			restart = f.killLeader()
			landed["leader kill"]++
		}
		event := script[step%len(script)]
		do[event]()
		landed[event]++
		switch step++; {
		case len(f.workers) == mostWorkers && event == "join":
			script, step = shrinking, 0
		case len(f.workers) == fewestWorkers:
			script, step = growing, 0
		}
		restart()
		t.Logf("%4.0f s: %s, %d workers", time.Since(began).Seconds(), event, len(f.workers))
		<-pace
		f.resumeReplaced()
	}
	poll.Eventually(t, "all paused workers are replaced", f.resumeReplaced)
	items := f.addItems()
	shares := f.awaitEvenShares()

	said := f.said()
	poll.Eventually(t, "all items are committed", func() bool {
		time.Sleep(200 * time.Millisecond)
		return f.count("SELECT count(*) FROM checkpoints, supply WHERE item < items") == 0
	})
	f.check(nodes.Each(f.workers, (*fleetWorker).Terminate))
	for _, w := range f.workers {
		f.wantCleanExit(w)
	}

	rows, distinct := f.count("SELECT count(*) FROM results"), f.count("SELECT count(DISTINCT (part, item)) FROM results, supply WHERE item BETWEEN 1 AND items")
	if want := partitionCount * items; rows != want || distinct != want {
		t.Errorf("%d items were committed, %d of them different; want %d", rows, distinct, want)
	}
	if n := f.count("SELECT count(*) FROM (SELECT token < lag(token) OVER (PARTITION BY part ORDER BY item) AS fell FROM results) r WHERE fell"); n > 0 {
		t.Errorf("%d items were committed with an older token than the item before", n)
	}

	t.Logf("events: %v; the workers said: %v; %d items; final shares: %v", landed, said, rows, shares)
	if said["robbed"] > 0 {
		t.Errorf("%d partitions were taken from a worker that had not been told", said["robbed"])
	}
	for _, event := range []string{"join", "leave", "kill", "pause", "leader kill"} {
		if landed[event] == 0 {
			t.Errorf("there was no %s", event)
		}
	}
	if said["refused"] < landed["pause"] {
		t.Errorf("%d pauses caused only %d refused writes", landed["pause"], said["refused"])
	}
	if said["finished"] < landed["leave"] {
		t.Errorf("only %d partitions moved in order", said["finished"])
	}
}

// A fleet is the worker processes, their cluster and their database.
type fleet struct {
	t       *testing.T
	random  *rand.Rand
	cluster *nodes.TestCluster
	client  *client.Client
	server  *dbserver.Server
	db      *sql.DB
	dir     string
	workers []*fleetWorker // that are alive
	all     []*fleetWorker
}

func newFleet(t *testing.T) *fleet {
	seed := rand.Uint64()
	t.Log("seed", seed)
	f := &fleet{t: t, random: rand.New(rand.NewPCG(seed, 0)), server: dbserver.Open(t, guard.Postgres), dir: t.TempDir()}
	f.server.Client(partitionTables+must.Get(guard.Postgres.ProtectBy("results", "part")), "")
	f.db = f.server.OpenDB(f.server.Port)
	// A busy machine causes few elections with these, and an election fits into the workers' TTL.
	flags := []string{"--heartbeat-timeout", "1s", "--election-timeout", "1s", "--leader-lease", "1s", "--disk-bound", "1h"}
	f.cluster = nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: flags})
	f.client = must.Get(client.New(f.cluster.URLs()))
	t.Cleanup(func() {
		for _, w := range f.workers {
			if w.Kill(); t.Failed() {
				t.Logf("%s (paused: %v) has %d partitions, and its log ends with:\n%s", w.Name, w.paused, len(w.holding()), w.LogTail())
			}
		}
		f.client.Close()
		f.db.Close()
	})
	return f
}

func (f *fleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) count(query string, args ...any) (n int) {
	f.t.Helper()
	f.check(f.db.QueryRow(query, args...).Scan(&n))
	return n
}

// addItems adds to every partition, and returns how many items each has now.
func (f *fleet) addItems() int { return f.count("UPDATE supply SET items = items + 1 RETURNING items") }

func (f *fleet) join() {
	w := &fleetWorker{number: len(f.all) + 1, holds: map[int]uint64{}, said: map[string]int{}}
	w.Name = fmt.Sprint("worker", w.number)
	w.Log = filepath.Join(f.dir, w.Name)
	j := job{Source: f.server.Source(f.server.Port), Endpoints: f.cluster.URLs(), Worker: w.number}
	cmd := exec.Command(os.Args[0], "worker", string(must.Get(json.Marshal(j))))
	cmd.Stdout = w
	f.check(w.Launch(cmd, false))
	f.workers, f.all = append(f.workers, w), append(f.all, w)
}

// victim is a random worker that is at work on partitions. Another one must be left that is not
// paused: paused workers only resume when somebody has replaced them.
func (f *fleet) victim() (w *fleetWorker) {
	poll.Eventually(f.t, "a worker has partitions", func() bool {
		f.resumeReplaced()
		w = f.workers[f.random.IntN(len(f.workers))]
		spare := slices.ContainsFunc(f.workers, func(other *fleetWorker) bool { return other != w && !other.paused })
		return spare && !w.disturbed() && len(w.holding()) > 0
	})
	return w
}

func (f *fleet) remove(w *fleetWorker) {
	f.workers = slices.DeleteFunc(f.workers, func(other *fleetWorker) bool { return other == w })
}

func (f *fleet) leave() {
	w := f.victim()
	f.check(w.Terminate())
	f.wantCleanExit(w)
	f.remove(w)
}

func (f *fleet) wantCleanExit(w *fleetWorker) {
	if !w.ExitState().Success() {
		f.t.Fatalf("%s ended with %v:\n%s", w.Name, w.ExitState(), w.LogTail())
	}
}

func (f *fleet) kill() {
	w := f.victim()
	f.check(w.Kill())
	f.remove(w)
}

// pause stops a worker until resumeReplaced sees that its next writes must be refused.
func (f *fleet) pause() {
	w := f.victim()
	f.check(w.Pause(f.t.Context()))
	w.paused, w.stale = true, w.holding()
}

// resumeReplaced resumes the paused workers whose partitions have all been fenced by others. It is
// true if no worker is disturbed any more.
func (f *fleet) resumeReplaced() (done bool) {
	done = true
	for _, w := range f.workers {
		if !w.Running() {
			f.t.Fatalf("%s ended by itself with %v:\n%s", w.Name, w.ExitState(), w.LogTail())
		}
		if w.paused && f.replaced(w.stale) {
			w.paused = false
			f.check(w.Resume())
		}
		done = done && !w.disturbed()
	}
	return done
}

func (f *fleet) replaced(tokens map[int]uint64) bool {
	var resources []string
	var old []int64
	for p, token := range tokens {
		resources, old = append(resources, fmt.Sprint("results/", p)), append(old, int64(token))
	}
	return len(tokens) == f.count(`SELECT count(*) FROM unnest($1::text[], $2::bigint[]) o(resource, token)
		JOIN fencepost.watermarks w ON w.resource = o.resource AND w.token > o.token`, resources, old)
}

// killLeader returns a function that waits for the next leader, and restarts the node.
func (f *fleet) killLeader() (restart func()) {
	leader := f.cluster.Leader()
	f.cluster.Kill(leader)
	return func() {
		f.cluster.Leader()
		f.cluster.Restart(leader)
	}
}

// awaitEvenShares waits until the cluster and the workers agree that shares are within one of each other.
func (f *fleet) awaitEvenShares() (shares []int) {
	poll.Eventually(f.t, "all partitions are worked on, in even shares", func() bool {
		time.Sleep(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(f.t.Context(), dbserver.Patience)
		defer cancel()
		list, err := f.client.ListLeases(ctx, client.Page{Prefix: "items/partitions/", Limit: 1000})
		f.check(err)
		held, confirmed := map[string]uint64{}, 0
		for _, l := range list.Leases {
			held[l.Name+" "+l.Holder] = l.Token
		}
		shares = nil
		for _, w := range f.workers {
			holding := w.holding()
			shares = append(shares, len(holding))
			for p, token := range holding {
				if held[fmt.Sprint("items/partitions/", p, " ", w.number)] != token {
					return false
				}
				confirmed++
			}
		}
		return confirmed == partitionCount && slices.Max(shares)-slices.Min(shares) <= 1
	})
	return shares
}

// said counts the lines of all workers, by their first word.
func (f *fleet) said() map[string]int {
	total := map[string]int{}
	for _, w := range f.all {
		for _, what := range []string{"started", "finished", "lost", "refused", "robbed"} {
			total[what] += w.count(what)
		}
	}
	return total
}

// A fleetWorker is a process, and what it has printed.
type fleetWorker struct {
	nodes.Process
	number int
	paused bool
	stale  map[int]uint64 // the tokens that it had when it was last paused

	mu    sync.Mutex // guards what follows
	rest  []byte     // of an incomplete line
	holds map[int]uint64
	said  map[string]int
}

// disturbed says that it is paused, or that late writes are still to come.
func (w *fleetWorker) disturbed() bool {
	for p, token := range w.holding() {
		if w.stale[p] == token {
			return true
		}
	}
	return w.paused
}

func (w *fleetWorker) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rest = append(w.rest, b...)
	for {
		line, rest, complete := bytes.Cut(w.rest, []byte("\n"))
		if !complete {
			return len(b), nil
		}
		w.rest = rest
		var what string
		var p int
		var token uint64
		if _, err := fmt.Sscan(string(line), &what, &p, &token); err != nil {
			return 0, fmt.Errorf("%s printed %q: %w", w.Name, line, err)
		}
		if w.said[what]++; what == "started" {
			w.holds[p] = token
		} else {
			delete(w.holds, p)
		}
	}
}

func (w *fleetWorker) holding() map[int]uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.holds)
}

func (w *fleetWorker) count(what string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.said[what]
}

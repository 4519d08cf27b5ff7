package faults

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

// A job is what a worker does. The tests start this program again for each, so that they can stop and kill it.
type job struct {
	Do      string // of jobs
	Dialect guard.Dialect
	Source  string // of its database
	Tokens  string // URL that grants the lease
	Inbox   string // URL of a receiver
	Worker  int
}

var jobs = map[string]func(job) error{"change": change, "change-apart": changeApart, "command": command, "dispatch": dispatch}

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "worker" {
		m.Run()
		return
	}
	var j job
	if err := json.Unmarshal([]byte(os.Args[2]), &j); err != nil {
		panic(err)
	}
	if err := jobs[j.Do](j); err != nil {
		fmt.Fprintf(os.Stderr, "%s %d: %v\n", j.Do, j.Worker, err)
		os.Exit(1)
	}
}

func (j job) db() (guard.DB, error) {
	db, err := sql.Open(dbserver.Drivers[j.Dialect], j.Source)
	if err != nil {
		return guard.DB{}, err
	}
	db.SetMaxOpenConns(4)
	return guard.DB{SQL: db, Dialect: j.Dialect}, nil
}

// take is granted the lease, when it is its turn. Whoever had it before is not told.
func (j job) take() (t guard.Token, err error) {
	resp, err := http.Get(j.Tokens)
	if err != nil {
		return t, err
	}
	defer resp.Body.Close()
	return t, json.NewDecoder(resp.Body).Decode(&t)
}

// work makes changes under the lease until it is refused, and then acquires it again, for ever.
func (j job) work(once func(context.Context, guard.DB, guard.Token) error) error {
	db, err := j.db()
	if err != nil {
		return err
	}
	for {
		t, err := j.take()
		if err != nil {
			return err
		}
		for err = nil; !errors.Is(err, guard.ErrStale); {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			err = once(ctx, db, t)
			cancel()
			if errors.Is(err, guard.ErrWrongLease) {
				return err
			}
			if err != nil {
				time.Sleep(pauseAfter(err))
			}
		}
	}
}

// pauseAfter is longer if the database may be away: quick retries would slow its start.
func pauseAfter(err error) time.Duration {
	if errors.Is(err, guard.ErrStale) {
		return time.Millisecond
	}
	return 100 * time.Millisecond
}

// enter is a change: the balance counts the entries of the history.
func (j job) enter(ctx context.Context, tx *sql.Tx, t guard.Token) error {
	if _, err := tx.ExecContext(ctx, "UPDATE balance SET entries = entries + 1"); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO history (token, worker) VALUES (%d, %d)", t.Number, j.Worker))
	return err
}

func change(j job) error {
	return j.work(func(ctx context.Context, db guard.DB, t guard.Token) error {
		return db.Do(ctx, "balance", t, func(tx *sql.Tx) error { return j.enter(ctx, tx, t) })
	})
}

// changeApart has the bug that the guard is for: it checks in one transaction and changes in
// the next.
func changeApart(j job) error {
	return j.work(func(ctx context.Context, db guard.DB, t guard.Token) error {
		if err := db.Fence(ctx, "balance", t); err != nil {
			return err
		}
		tx, err := db.SQL.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := j.enter(ctx, tx, t); err != nil {
			return err
		}
		return tx.Commit()
	})
}

// A crowd is worker processes, and what happens to them.
type crowd struct {
	t       *testing.T
	s       *dbserver.Server
	proxy   *faultproxy.TCP
	lease   *httptest.Server
	workers []*worker
	faults  map[string]int
	// nextKill keeps a server that starts slowly up for most of the test.
	nextKill time.Time
	spared   bool // the server is not to be killed now
}

type worker struct {
	*exec.Cmd
	job job
}

// grants is a lease that is taken from its holder after a random time, whether it notices or not.
func grants() http.Handler {
	var mu sync.Mutex
	token := uint64(0)
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if token > 0 {
			longest := 20 * time.Millisecond
			if rand.IntN(4) == 0 {
				longest = 500 * time.Millisecond // long enough for many transactions of one token
			}
			time.Sleep(rand.N(longest))
		}
		token += 1 + rand.Uint64N(9)
		json.NewEncoder(w).Encode(guard.Token{Lease: "accounts", Number: token})
	})
}

func gather(t *testing.T, s *dbserver.Server) *crowd {
	c := &crowd{t: t, s: s, lease: httptest.NewServer(grants()), faults: make(map[string]int)}
	t.Cleanup(c.lease.Close)
	if s.Port != 0 {
		proxy, err := faultproxy.NewTCP(fmt.Sprint("127.0.0.1:", s.Port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		c.proxy = proxy
	}
	t.Cleanup(func() {
		for _, w := range c.workers {
			c.end(w)
		}
	})
	return c
}

// source is how workers find the database: so that their connections can be cut.
func (c *crowd) source() string {
	if c.proxy == nil {
		return c.s.Source(0)
	}
	return c.s.Source(c.proxy.Port())
}

func (c *crowd) start(j job) *worker {
	c.t.Helper()
	j.Dialect, j.Source = c.s.Dialect, c.source()
	if j.Tokens == "" {
		j.Tokens = c.lease.URL
	}
	text, err := json.Marshal(j)
	if err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "worker", string(text))
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	w := &worker{cmd, j}
	c.workers = append(c.workers, w)
	return w
}

func (c *crowd) end(w *worker) {
	if w.ProcessState == nil {
		w.Process.Kill()
		w.Wait()
	}
}

func (c *crowd) signal(w *worker, s syscall.Signal) {
	if err := w.Process.Signal(s); err != nil {
		c.t.Errorf("a worker has ended by itself: %v", err)
	}
}

// disturb does one random thing to the workers or their database.
func (c *crowd) disturb() {
	i := rand.IntN(len(c.workers))
	w := c.workers[i]
	switch kind := rand.IntN(20); {
	case kind < 12:
		c.signal(w, syscall.SIGSTOP)
		time.AfterFunc(time.Duration(rand.IntN(200))*time.Millisecond, func() { w.Process.Signal(syscall.SIGCONT) })
		c.faults["worker stopped"]++
	case c.s.Port == 0: // the database is in the workers
		c.end(w)
		c.workers = slices.Delete(c.workers, i, i+1)
		c.start(w.job)
		c.faults["database killed"]++
	case kind < 19 || c.spared || time.Now().Before(c.nextKill):
		if c.proxy.Cut() {
			c.faults["connection cut"]++
		}
	default:
		killed := time.Now()
		c.s.Kill()
		c.s.Run()
		c.nextKill = time.Now().Add(2 * time.Since(killed))
		c.faults["database killed"]++
	}
}

// disturbed says whether everything has happened that disturb does.
func (c *crowd) disturbed() bool {
	return c.faults["worker stopped"] > 0 && c.faults["database killed"] > 0 && (c.s.Port == 0 || c.faults["connection cut"] > 0)
}

// transactions that each test makes at least; workers at a time.
func transactions() int {
	if n, err := strconv.Atoi(os.Getenv("FENCEPOST_TEST_TRANSACTIONS")); err == nil {
		return n
	}
	return 1000
}

const workers = 32

var tables = map[guard.Dialect]string{
	guard.Postgres: "CREATE TABLE history (id bigserial PRIMARY KEY, token bigint NOT NULL, worker int NOT NULL);",
	guard.MariaDB:  "CREATE TABLE history (id bigint AUTO_INCREMENT PRIMARY KEY, token bigint NOT NULL, worker int NOT NULL);",
	guard.MySQL:    "CREATE TABLE history (id bigint AUTO_INCREMENT PRIMARY KEY, token bigint NOT NULL, worker int NOT NULL);",
	guard.SQLite:   "CREATE TABLE history (id INTEGER PRIMARY KEY AUTOINCREMENT, token INTEGER NOT NULL, worker INTEGER NOT NULL);",
}

const balance = "CREATE TABLE balance (entries int NOT NULL); INSERT INTO balance VALUES (0);"

// backwards counts the changes by an older token after one by a newer.
const backwards = "SELECT count(*) FROM (SELECT token, max(token) OVER (ORDER BY id) AS newest FROM history) h WHERE token < newest"

package faults

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

// command is a worker whose changes have an effect outside.
func command(j job) error {
	return j.work(func(ctx context.Context, db guard.DB, t guard.Token) error {
		time.Sleep(5 * time.Millisecond) // or one dispatcher could not keep up with them
		return db.Do(ctx, "balance", t, func(tx *sql.Tx) error {
			if err := j.enter(ctx, tx, t); err != nil {
				return err
			}
			return outbox.Outbox{DB: db}.Add(ctx, tx, "balance", t, []byte(strconv.FormatUint(t.Number, 10)))
		})
	})
}

// dispatch sends commands until it is killed, or has lost its lease.
func dispatch(j job) error {
	db, err := j.db()
	if err != nil {
		return err
	}
	t, err := j.take()
	if err != nil {
		return err
	}
	d := outbox.Dispatcher{Outbox: outbox.Outbox{DB: db}, Poll: 10 * time.Millisecond, Send: func(ctx context.Context, c outbox.Command) error {
		text, err := json.Marshal(c)
		if err != nil {
			return err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, j.Inbox, bytes.NewReader(text))
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("the receiver says %s", resp.Status)
		}
		return nil
	}}
	for !errors.Is(err, guard.ErrStale) {
		err = d.Run(context.Background(), t)
	}
	return nil
}

// An inbox does each command once, and in order: it knows the last sequence number.
type inbox struct {
	mu         sync.Mutex
	last       uint64
	from       map[string]int // commands by the path that a dispatcher sends to
	bodies     []string
	duplicates int
	gaps       int
}

func (b *inbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var c outbox.Command
	if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.Sequence <= b.last {
		b.duplicates++ // done already: that is a success, too
		return
	}
	if c.Sequence != b.last+1 {
		b.gaps++
	}
	b.last = c.Sequence
	b.from[r.URL.Path]++
	b.bodies = append(b.bodies, string(c.Body))
}

func (b *inbox) received(path string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.from[path]
}

// faults is how often the dispatcher is killed, and how often it is stopped and resumed.
func faults() int {
	if n, err := strconv.Atoi(os.Getenv("FENCEPOST_TEST_FAULTS")); err == nil {
		return n
	}
	return 10
}

// stopOutsideTransaction stops a worker. PostgreSQL and MariaDB end a transaction whose client
// is silent, but nobody can end one of a stopped process in SQLite.
func (c *crowd) stopOutsideTransaction(w *worker) {
	c.t.Helper()
	free := func(timeout string) bool {
		return exec.Command("sqlite3", "-bail", c.s.Dir+"/shop", ".timeout "+timeout, "BEGIN IMMEDIATE; ROLLBACK;").Run() == nil
	}
	for {
		c.signal(w, syscall.SIGSTOP)
		for !c.stopped(w) { // until then it could still begin one
			time.Sleep(time.Millisecond)
		}
		if c.s.Port != 0 || free("500") {
			return
		}
		c.signal(w, syscall.SIGCONT)
		free("60000") // gives it the time to end its transaction
	}
}

// stopped says whether all threads of a process stand still.
func (c *crowd) stopped(w *worker) bool {
	c.t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", w.Process.Pid))
	for _, file := range threads {
		text, err := os.ReadFile(file)
		_, state, _ := strings.Cut(string(text), ") ")
		if strings.HasPrefix(state, "Z") {
			c.t.Fatal("a worker has ended by itself")
		}
		if err == nil && !strings.HasPrefix(state, "T") {
			return false
		}
	}
	return true
}

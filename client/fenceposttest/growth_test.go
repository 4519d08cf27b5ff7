package fenceposttest_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/client/fenceposttest"
	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

// A use is one way to use a client. Its name is new each time, and ctx has a value that must not outlive it.
type use func(ctx context.Context, c *client.Client, name string) error

// callersData is a value in the context of a use. The context of a lease has it, so it also stays if the lease does.
type callersData struct{ name string }

func TestNothingStaysOfALeaseThatHasEnded(t *testing.T) {
	useBuiltProgram(t)
	s := fenceposttest.Start(t)
	hold(t, s, "taken")
	pool := sql.OpenDB(emptyDatabase{})
	defer pool.Close()
	for what, do := range map[string]use{
		"a write":                    writeKey,
		"overlapping leases":         overlapping(),
		"a run that starts the next": startTheNext,
		"once":                       once,
		"a leader":                   lead,
		"a fence":                    fence(guard.DB{SQL: pool, Dialect: guard.Postgres}),
		"a watch":                    watch,
		"a failed try":               failedTry,
		"a loss":                     lose,
	} {
		t.Run(what, func(t *testing.T) {
			hooks := client.Hooks{Acquired: func(*client.Lease) {}, Released: func(*client.Lease) {}, Lost: func(*client.Lease, error) {}}
			c, err := client.New([]string{s.Endpoint()}, client.WithHooks(hooks), client.WithLogger(slog.New(slog.DiscardHandler)))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			checkGrowth(t, c, do)
		})
	}
}

// checkGrowth repeats a use in batches. The first fills pools and caches. A new connection or thread may
// add objects to a later one, too, but only a leak adds them to all.
func checkGrowth(t *testing.T, c *client.Client, do use) {
	const batches, rounds = 6, 100
	var kept atomic.Int64
	var objects []int64
	for batch := range batches {
		for round := range rounds {
			data := &callersData{fmt.Sprintf("%s/%d/%d", t.Name(), batch, round)}
			kept.Add(1)
			runtime.AddCleanup(data, func(n *atomic.Int64) { n.Add(-1) }, &kept)
			if err := do(context.WithValue(t.Context(), callersData{}, data), c, data.name); err != nil {
				t.Fatal(err)
			}
		}
		poll.Eventually(t, "the contexts of nearly all uses are collected", func() bool {
			runtime.GC()
			return kept.Load() < rounds/10 // a lease may still be held, and a connection may keep the context of its dial
		})
		objects = append(objects, liveObjects())
		if batch > 0 && objects[batch]-objects[batch-1] < rounds/2 {
			return
		}
	}
	t.Errorf("the heap grows with every %d uses: it had %d objects", rounds, objects)
}

func liveObjects() int64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its content through one collection
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapObjects)
}

// long is a TTL that no stall of the machine outlasts.
func long() client.AcquireOption { return client.TTL(time.Hour) }

func writeKey(ctx context.Context, c *client.Client, name string) error {
	return c.Do(ctx, name, func(ctx context.Context, l *client.Lease) error {
		_, err := c.Put(ctx, name, nil, l.Guard(client.Held))
		return err
	}, long(), client.Wait(time.Minute))
}

// overlapping releases each lease only when it has the next, so the client is never without one.
func overlapping() use {
	var last *client.Lease
	return func(ctx context.Context, c *client.Client, name string) error {
		next, err := c.Acquire(ctx, name, long())
		if err == nil && last != nil {
			err = last.Release(ctx)
		}
		last = next
		return err
	}
}

// startTheNext gives both runs the program's context. One that is derived from a run's own would keep that run.
func startTheNext(ctx context.Context, c *client.Client, name string) error {
	next := make(chan error, 1)
	err := c.Do(ctx, name, func(context.Context, *client.Lease) error {
		go func() { next <- writeKey(ctx, c, name) }()
		return nil
	}, long())
	if err != nil {
		return err
	}
	return <-next
}

func once(ctx context.Context, c *client.Client, name string) error {
	job := func(context.Context, *client.Lease, client.OnceRun) error { return nil }
	_, ran, err := c.DoOnce(ctx, name, client.Once{For: "run"}, job, long())
	if err == nil && !ran {
		return errors.New("the job has not run")
	}
	return err
}

func lead(ctx context.Context, c *client.Client, name string) error {
	return client.NewElection(c, name, long()).Run(ctx, "me", func(context.Context, *client.Lease) error { return nil })
}

func fence(db guard.DB) use {
	return func(ctx context.Context, c *client.Client, name string) error {
		return c.Do(ctx, name, func(ctx context.Context, l *client.Lease) error {
			fenced, err := db.Bind(ctx, l)
			if err != nil {
				return err
			}
			defer fenced.Close()
			_, err = fenced.ExecContext(ctx, "DELETE FROM orders")
			return err
		}, long())
	}
}

func watch(ctx context.Context, c *client.Client, _ string) error {
	for _, err := range c.Watch(ctx, client.Watch{Prefix: "taken", From: 1}) {
		return err
	}
	return errors.New("the watch has ended without an event")
}

func failedTry(ctx context.Context, c *client.Client, _ string) error {
	_, err := c.Acquire(ctx, "taken")
	return wantError(err, client.ErrHeld)
}

func lose(ctx context.Context, c *client.Client, name string) error {
	err := c.Do(ctx, name, func(_ context.Context, l *client.Lease) error {
		l.ReportStale()
		return nil
	}, long())
	return wantError(err, client.ErrLost)
}

func wantError(got, want error) error {
	if !errors.Is(got, want) {
		return fmt.Errorf("got the error %v, want %v", got, want)
	}
	return nil
}

// An emptyDatabase accepts every statement, and has no rows. It is its own connection, transaction and result.
type emptyDatabase struct{}

func (d emptyDatabase) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (emptyDatabase) Driver() driver.Driver                          { return nil }
func (d emptyDatabase) Prepare(string) (driver.Stmt, error)          { return d, nil }
func (d emptyDatabase) Begin() (driver.Tx, error)                    { return d, nil }
func (emptyDatabase) Commit() error                                  { return nil }
func (emptyDatabase) Rollback() error                                { return nil }
func (emptyDatabase) Close() error                                   { return nil }
func (emptyDatabase) NumInput() int                                  { return -1 }
func (emptyDatabase) Exec([]driver.Value) (driver.Result, error)     { return driver.ResultNoRows, nil }
func (d emptyDatabase) Query([]driver.Value) (driver.Rows, error)    { return d, nil }
func (emptyDatabase) Columns() []string                              { return nil }
func (emptyDatabase) Next([]driver.Value) error                      { return io.EOF }

func (d emptyDatabase) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return d, nil }

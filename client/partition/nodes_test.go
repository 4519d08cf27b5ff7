package partition

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// The permissions that the guide names are enough, and each of them is needed.
func TestPermissionsForTheGroupsPrefix(t *testing.T) {
	if testing.Short() {
		t.Skip("long: builds and starts a server")
	}
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Permissions: true, Flags: nodes.StableFlags()})
	tokens := map[string]string{}
	for _, missing := range []string{"nothing", "acquire", "read", "write", "watch"} {
		var flags []string
		for _, right := range []string{"acquire", "read", "write", "watch"} {
			if right != missing {
				flags = append(flags, "--"+right+"="+missing+"/")
			}
		}
		var err error
		if tokens[missing], err = cluster.AddPrincipal("without-"+missing, flags...); err != nil {
			t.Fatal(err)
		}
	}
	cluster.StartAll()
	for missing, token := range tokens {
		c, err := client.New(cluster.URLs(), client.WithBearerToken(token))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		err = Run(ctx, c, missing, 1, func(work context.Context, p *Partition) error {
			if missing == "nothing" {
				cancel()
			}
			return idle(work, p)
		})
		var refusal *client.Error
		if missing == "nothing" {
			if err = errors.Join(err, SetCount(t.Context(), c, missing, 2)); err != nil || ctx.Err() != context.Canceled {
				t.Errorf("with all permissions: %v, %v", err, ctx.Err())
			}
		} else if !errors.As(err, &refusal) || refusal.Code != wire.CodeForbidden {
			t.Errorf("without %s: got %v, want forbidden", missing, err)
		}
	}
}

// A fleet is workers in this process, each with its own client, and three real nodes with default flags.
type fleet struct {
	b       *testing.B
	urls    []string
	owners  *owners
	count   int
	workers []*testWorker
}

func newFleet(b *testing.B, count int) *fleet {
	cluster := nodes.Start(b, nodes.Config{Program: testtools.Program(b)})
	f := &fleet{b: b, urls: cluster.URLs(), owners: newOwners(), count: count}
	b.Cleanup(f.stopAll)
	return f
}

func (f *fleet) join() {
	c, err := client.New(f.urls)
	if err != nil {
		f.b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	k := &testWorker{cancel: cancel, done: make(chan struct{})}
	f.workers = append(f.workers, k)
	go func() {
		defer close(k.done)
		defer c.Close()
		if err := Run(ctx, c, "g", f.count, f.owners.note(k, idle), Logger(slog.New(slog.NewTextHandler(&k.log, nil)))); err != nil {
			f.b.Error(err)
		}
	}()
}

func (f *fleet) stopAll() {
	for _, k := range f.workers {
		k.cancel()
	}
	for _, k := range f.workers {
		if k.stop(); k.log.String() != "" {
			f.b.Logf("a worker logged: %.300s", &k.log)
		}
	}
	f.workers = nil
}

func (f *fleet) settle() {
	for end := time.Now().Add(3 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if err := f.owners.even(f.count, f.workers); err == nil {
			return
		} else if time.Now().After(end) {
			f.b.Fatal(err)
		}
	}
}

// BenchmarkOrderlyMove measures from the return of a partition's function to its call on the next
// worker. Each round, a fifth worker joins a group of 256 partitions, and the oldest leaves.
func BenchmarkOrderlyMove(b *testing.B) {
	f := newFleet(b, 256)
	for range 4 {
		f.join()
	}
	f.settle()
	f.owners.takeGaps()
	for b.Loop() {
		f.join()
		f.settle()
		f.workers[0].stop()
		f.workers = f.workers[1:]
		f.settle()
	}
	gaps := f.owners.takeGaps()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(len(gaps)), "moves")
	b.ReportMetric(gaps[len(gaps)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(gaps[len(gaps)*99/100].Seconds()*1000, "p99-ms")
}

// BenchmarkSettle measures from the start of the workers until 10,000 partitions are worked on in even shares.
func BenchmarkSettle(b *testing.B) {
	for _, tt := range []struct {
		name          string
		before, after int
	}{{"0-to-100-workers", 0, 100}, {"1-to-100-workers", 1, 100}, {"0-to-1-worker", 0, 1}} {
		b.Run(tt.name, func(b *testing.B) {
			f := newFleet(b, 10_000)
			grow := func(workers int) {
				for len(f.workers) < workers {
					f.join()
				}
				if workers > 0 {
					f.settle()
				}
			}
			for b.Loop() {
				b.StopTimer()
				f.stopAll()
				grow(tt.before)
				b.StartTimer()
				grow(tt.after)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(b.Elapsed().Seconds()/float64(b.N), "seconds")
		})
	}
}

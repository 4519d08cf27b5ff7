// Package bench is the load generator of 'fencepost bench': it measures the throughput and
// latency of a leader, and removes the keys and leases that it has made.
package bench

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"time"
)

// Config says what to measure, and where.
type Config struct {
	Leader         string // its URL
	AuthToken      string
	TLS            *tls.Config   // nil: the default
	Works          []string      // of those that Works returns
	Clients        []int         // each work is measured with each of these numbers of clients
	Duration       time.Duration // of each cell
	StoppedReaders int           // streams of all events that nobody reads
	Held           int           // leases that are held meanwhile
}

// Cell is one line of the result: one kind of work by so many clients.
type Cell struct {
	Work      string  `json:"work"`
	Clients   int     `json:"clients"`
	OpsPerSec float64 `json:"ops_per_second"`
	P50MS     float64 `json:"p50_ms"`
	P99MS     float64 `json:"p99_ms"`
	Ops       int     `json:"ops"`
	Errors    int     `json:"errors"`
	Error     string  `json:"error,omitempty"` // the first one
	left      error   // why something could not be cleaned up
}

// Run measures all cells, and hands them to report before it cleans up. It writes notes for
// people to log. It fails if no operation of some cell succeeded.
func Run(ctx context.Context, cfg Config, log io.Writer, report func([]Cell) error) error {
	run := "bench/" + rand.Text()[:8]
	setup := benchSetup{base: cfg.Leader, tls: cfg.TLS, bearer: cfg.AuthToken, duration: cfg.Duration, names: run + "/held"}
	if cfg.Held > 0 {
		end, err := holdBeside(ctx, log, setup, cfg.Held)
		defer end()
		if err != nil {
			return err
		}
	}
	cells := []Cell{}
	for _, work := range cfg.Works {
		for _, n := range cfg.Clients {
			setup.work, setup.clients, setup.names = work, n, run+"/"+work+"/"+strconv.Itoa(n)
			end, err := stopReaders(ctx, setup, cfg.StoppedReaders)
			if err != nil {
				return err
			}
			cell := measure(ctx, setup)
			end()
			if cell.left != nil {
				fmt.Fprintf(log, "Some keys and leases under %s are left behind: %v\n", setup.names, cell.left)
			}
			if ctx.Err() != nil {
				return fmt.Errorf("bench: %w", ctx.Err())
			}
			if cell.Error != "" {
				fmt.Fprintf(log, "%s with %d clients: %d errors; the first: %s\n", work, n, cell.Errors, cell.Error)
			}
			cells = append(cells, cell)
		}
	}
	if err := report(cells); err != nil {
		return err
	}
	for _, cell := range cells {
		if cell.Ops == 0 {
			return fmt.Errorf("bench: no operation of %s with %d clients succeeded", cell.Work, cell.Clients)
		}
	}
	return nil
}

type benchSetup struct {
	base, bearer string
	tls          *tls.Config // nil: the default
	work         string
	clients      int
	duration     time.Duration
	names        string // prefix of the leases and keys of this cell
}

// measure runs one cell. What a client has measured is its own until it is done.
func measure(ctx context.Context, s benchSetup) Cell {
	done := make([]benchTally, s.clients)
	cells := make([]*benchClient, s.clients)
	var ready, finished sync.WaitGroup
	start := make(chan struct{})
	var begin time.Time // written before start is closed
	for i := range s.clients {
		cells[i] = newBenchClient(s, i)
		ready.Add(1)
		finished.Go(func() {
			defer cells[i].close()
			err := cells[i].prepare(ctx)
			defer func() { done[i].left = cells[i].cleanUp(ctx) }()
			ready.Done()
			if err != nil {
				done[i].fail(err)
				return
			}
			<-start
			cells[i].loop(ctx, begin, s.duration, &done[i])
		})
	}
	ready.Wait()
	begin = time.Now()
	close(start)
	finished.Wait()
	return summarize(s, done)
}

// benchTally is what one client has measured.
type benchTally struct {
	micros []uint32 // of each counted operation
	errors int
	first  error
	left   error // why something could not be cleaned up
}

func (t *benchTally) fail(err error) {
	t.errors++
	if t.first == nil {
		t.first = err
	}
}

func summarize(s benchSetup, tallies []benchTally) Cell {
	cell := Cell{Work: s.work, Clients: s.clients}
	var all []uint32
	for _, t := range tallies {
		all = append(all, t.micros...)
		cell.Errors += t.errors
		if cell.left == nil {
			cell.left = t.left
		}
		if t.first != nil && cell.Error == "" {
			cell.Error = t.first.Error()
		}
	}
	cell.Ops = len(all)
	if len(all) == 0 {
		return cell
	}
	slices.Sort(all)
	slowest := time.Duration(all[len(all)-1]) * time.Microsecond
	counted := max(s.duration-s.duration/warmUpShare, slowest)
	cell.OpsPerSec = float64(len(all)) / counted.Seconds()
	cell.P50MS = float64(percentile(all, 50)) / 1000
	cell.P99MS = float64(percentile(all, 99)) / 1000
	return cell
}

// percentile is the smallest of the sorted values that p percent are not above.
func percentile(sorted []uint32, p int) uint32 {
	return sorted[max(0, (len(sorted)*p+99)/100-1)]
}

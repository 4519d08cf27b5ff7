// Package bench is the load generator of 'fencepost bench'. It measures the throughput and latency of a leader
// through the Go client, and then removes the keys and leases that it has created.
//
// A work is a kind of operation, such as write or renew. A worker is a goroutine that does one operation at a time;
// the flags and the output call it a client. A cell is one measurement: one work with one number of workers.
package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"fencepost/client"
)

// Config says what to measure, and where.
type Config struct {
	Leader  string          // the leader's URL
	Options []client.Option // the credentials
	// AuthToken and TLS return the current credentials, for requests that bypass the Go client. They are nil if there
	// are none.
	AuthToken func() (string, error)
	TLS       func() (*tls.Config, error)

	Works          []string      // the works to measure; the function Works lists the valid names
	Clients        []int         // each work is measured with each of these numbers of workers
	SharedClients  int           // how many Go clients the workers share; 0 gives each worker its own
	Rate           int           // operations per second, for all workers together; 0 means as many as possible
	Duration       time.Duration // how long each cell runs
	StoppedReaders int           // how many watches of all events are kept open but never read, like those of stalled clients
	Held           int           // how many extra leases are held during the measurements
}

// A Cell is one line of the result: one work, measured with one number of workers.
type Cell struct {
	Work          string  `json:"work"`
	Clients       int     `json:"clients"`
	SharedClients int     `json:"shared_clients,omitempty"`
	Rate          int     `json:"rate,omitempty"` // the requested rate, which OpsPerSec may fall short of
	OpsPerSec     float64 `json:"ops_per_second"`
	P50MS         float64 `json:"p50_ms"`
	P99MS         float64 `json:"p99_ms"`
	Ops           int     `json:"ops"`
	Errors        int     `json:"errors"`
	Error         string  `json:"error,omitempty"` // the first error
	cleanUpErr    error   // why some keys or leases could not be removed
}

// Run measures all cells, and passes them to report before it releases the extra leases of cfg.Held. It writes
// human-readable messages to log. It fails if a cell had no successful operation.
func Run(ctx context.Context, cfg Config, log io.Writer, report func([]Cell) error) error {
	if cfg.AuthToken == nil {
		cfg.AuthToken = func() (string, error) { return "", nil }
	}
	if cfg.TLS == nil {
		cfg.TLS = func() (*tls.Config, error) { return nil, nil }
	}
	run := "bench/" + rand.Text()[:8] // the prefix of all leases and keys of this run
	setup := benchSetup{
		base: cfg.Leader, options: cfg.Options, tls: cfg.TLS, bearer: cfg.AuthToken, shared: cfg.SharedClients, rate: cfg.Rate, duration: cfg.Duration, names: run + "/held",
	}
	if cfg.Held > 0 {
		end, err := holdLeases(ctx, log, setup, cfg.Held) // end releases them
		defer end()
		if err != nil {
			return err
		}
	}
	cells := []Cell{}
	for _, work := range cfg.Works {
		for _, n := range cfg.Clients {
			setup.work, setup.clients, setup.names = work, n, run+"/"+work+"/"+strconv.Itoa(n)
			end, err := openStoppedReaders(ctx, setup, cfg.StoppedReaders) // end closes them
			if err != nil {
				return err
			}
			cell, err := measure(ctx, setup)
			end()
			if err != nil {
				return err
			}
			if cell.cleanUpErr != nil {
				fmt.Fprintf(log, "Some keys and leases under %s are left behind: %v\n", setup.names, cell.cleanUpErr)
			}
			if ctx.Err() != nil {
				return fmt.Errorf("bench: %w", ctx.Err())
			}
			// Warn if the cell reached less than 90% of the requested rate. With fewer than 1000 operations, that may
			// be chance.
			if cell.OpsPerSec < 0.9*float64(cfg.Rate) && cell.Ops >= 1000 {
				fmt.Fprintf(log, "%s with %d clients fell behind --rate: its latencies grow with --duration. More --clients may keep up.\n", work, n)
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

// A benchSetup holds the parameters of one cell. Most are copied from Config.
type benchSetup struct {
	base    string // the leader's URL
	options []client.Option
	// bearer and tls are Config.AuthToken and Config.TLS.
	bearer   func() (string, error)
	tls      func() (*tls.Config, error)
	work     string
	clients  int // the number of workers
	shared   int // Config.SharedClients
	rate     int
	duration time.Duration
	names    string // prefix of the leases and keys of this cell
}

// connect creates a Go client. The client does not retry, so that each failure shows up as an error in the result.
func (s benchSetup) connect() (*client.Client, error) {
	return client.New([]string{s.base}, append(slices.Clone(s.options), client.WithoutRetry(), client.WithAttemptTimeout(callTimeout), client.WithLogger(slog.New(slog.DiscardHandler)))...)
}

// get sends a plain GET request to the leader, without the Go client, and returns the response's body.
func (s benchSetup) get(ctx context.Context, t http.RoundTripper, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.base+path, nil)
	if err != nil {
		return nil, err
	}
	token, err := s.bearer()
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := t.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return resp.Body, nil
}

// measure runs one cell. All workers first prepare, and then start together. Each writes only to its own tally, so no
// mutex is needed.
func measure(ctx context.Context, s benchSetup) (Cell, error) {
	// apis are the Go clients: s.shared of them, or one per worker if that is 0, but never more than there are workers.
	apis := make([]*client.Client, min(cmp.Or(s.shared, s.clients), s.clients))
	for i := range apis {
		api, err := s.connect()
		if err != nil {
			return Cell{}, err
		}
		defer api.Close()
		apis[i] = api
	}
	tallies := make([]benchTally, s.clients)
	var ready, finished sync.WaitGroup
	start := make(chan struct{})
	var plan *schedule // says when operations are due; written before start is closed
	for i := range s.clients {
		w := newWorker(s, apis[i%len(apis)], s.names+"/"+strconv.Itoa(i))
		ready.Add(1)
		finished.Go(func() {
			err := w.prepare(ctx)
			defer func() { tallies[i].cleanUpErr = w.cleanUp(ctx) }()
			ready.Done()
			if err != nil {
				tallies[i].fail(err)
				return
			}
			<-start
			plan.run(ctx, w.operate, &tallies[i]) // repeats the operation for the cell's duration
		})
	}
	ready.Wait()
	plan = newSchedule(s.duration, s.rate)
	close(start)
	finished.Wait()
	return summarize(s, tallies), nil
}

// A benchTally is what one worker has measured.
type benchTally struct {
	micros     []uint32 // the latency of each successful operation after the warm-up, in microseconds
	errors     int
	first      error // the first error
	cleanUpErr error // why the worker's key or lease could not be removed
}

func (t *benchTally) fail(err error) {
	t.errors++
	t.first = cmp.Or(t.first, err)
}

// summarize combines the workers' tallies into a cell.
func summarize(s benchSetup, tallies []benchTally) Cell {
	cell := Cell{Work: s.work, Clients: s.clients, SharedClients: min(s.shared, s.clients), Rate: s.rate}
	var all []uint32
	for _, t := range tallies {
		all = append(all, t.micros...)
		cell.Errors += t.errors
		cell.cleanUpErr = cmp.Or(cell.cleanUpErr, t.cleanUpErr)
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
	// counted is the measured time: the cell's duration without its first fifth, which is warm-up.
	counted := s.duration - s.duration/warmUpShare
	// Throughput is operations divided by counted. If a single operation took longer than counted, divide by its
	// latency instead. Don't do so at a fixed rate, where a latency also includes the time for which the operation was
	// overdue.
	if s.rate == 0 {
		counted = max(counted, slowest)
	}
	cell.OpsPerSec = float64(len(all)) / counted.Seconds()
	cell.P50MS = float64(percentile(all, 50)) / 1000
	cell.P99MS = float64(percentile(all, 99)) / 1000
	return cell
}

// percentile returns the p-th percentile of the sorted values, by the nearest-rank method.
func percentile(sorted []uint32, p int) uint32 {
	return sorted[max(0, (len(sorted)*p+99)/100-1)] // the rank is p% of the length, rounded up, and counts from 1
}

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
	runPrefix := "bench/" + rand.Text()[:8]
	setup := cellSetup{
		leaderURL: cfg.Leader, options: cfg.Options, tls: cfg.TLS, authToken: cfg.AuthToken, sharedClients: cfg.SharedClients, rate: cfg.Rate, duration: cfg.Duration, prefix: runPrefix + "/held",
	}
	if cfg.Held > 0 {
		releaseHeld, err := holdLeases(ctx, log, setup, cfg.Held)
		defer releaseHeld()
		if err != nil {
			return err
		}
	}
	cells := []Cell{}
	for _, work := range cfg.Works {
		for _, n := range cfg.Clients {
			setup.work, setup.workers, setup.prefix = work, n, runPrefix+"/"+work+"/"+strconv.Itoa(n)
			closeReaders, err := openStoppedReaders(ctx, setup, cfg.StoppedReaders)
			if err != nil {
				return err
			}
			cell, err := measure(ctx, setup)
			closeReaders()
			if err != nil {
				return err
			}
			if cell.cleanUpErr != nil {
				fmt.Fprintf(log, "Some keys and leases under %s are left behind: %v\n", setup.prefix, cell.cleanUpErr)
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

// A cellSetup holds the parameters of one cell. Most are copied from Config.
type cellSetup struct {
	leaderURL     string
	options       []client.Option
	authToken     func() (string, error)
	tls           func() (*tls.Config, error)
	work          string
	workers       int
	sharedClients int
	rate          int
	duration      time.Duration
	prefix        string // prefix of the leases and keys of this cell
}

// connect creates a Go client. The client does not retry, so that each failure shows up as an error in the result.
func (s cellSetup) connect() (*client.Client, error) {
	return client.New([]string{s.leaderURL}, append(slices.Clone(s.options), client.WithoutRetry(), client.WithAttemptTimeout(callTimeout), client.WithLogger(slog.New(slog.DiscardHandler)))...)
}

// get sends a plain GET request to the leader, without the Go client, and returns the response's body.
func (s cellSetup) get(ctx context.Context, t http.RoundTripper, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.leaderURL+path, nil)
	if err != nil {
		return nil, err
	}
	token, err := s.authToken()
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
func measure(ctx context.Context, s cellSetup) (Cell, error) {
	// Without shared clients, each worker gets its own. There are never more clients than workers.
	clients := make([]*client.Client, min(cmp.Or(s.sharedClients, s.workers), s.workers))
	for i := range clients {
		api, err := s.connect()
		if err != nil {
			return Cell{}, err
		}
		defer api.Close()
		clients[i] = api
	}
	tallies := make([]workerTally, s.workers)
	var ready, finished sync.WaitGroup
	start := make(chan struct{})
	var plan *schedule // says when operations are due; written before start is closed
	for i := range s.workers {
		w := newWorker(s, clients[i%len(clients)], s.prefix+"/"+strconv.Itoa(i))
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

// A workerTally is what one worker has measured.
type workerTally struct {
	latencyMicros []uint32 // of each successful operation after the warm-up
	errors        int
	firstErr      error
	cleanUpErr    error // why the worker's key or lease could not be removed
}

func (t *workerTally) fail(err error) {
	t.errors++
	t.firstErr = cmp.Or(t.firstErr, err)
}

// summarize combines the workers' tallies into a cell.
func summarize(s cellSetup, tallies []workerTally) Cell {
	cell := Cell{Work: s.work, Clients: s.workers, SharedClients: min(s.sharedClients, s.workers), Rate: s.rate}
	var latencies []uint32
	for _, t := range tallies {
		latencies = append(latencies, t.latencyMicros...)
		cell.Errors += t.errors
		cell.cleanUpErr = cmp.Or(cell.cleanUpErr, t.cleanUpErr)
		if t.firstErr != nil && cell.Error == "" {
			cell.Error = t.firstErr.Error()
		}
	}
	cell.Ops = len(latencies)
	if len(latencies) == 0 {
		return cell
	}
	slices.Sort(latencies)
	slowest := time.Duration(latencies[len(latencies)-1]) * time.Microsecond
	measured := s.duration - s.duration/warmUpShare
	// If a single operation took longer than the measured time, divide by its latency instead. Don't do so at a fixed
	// rate, where a latency also includes the time for which the operation was overdue.
	if s.rate == 0 {
		measured = max(measured, slowest)
	}
	cell.OpsPerSec = float64(len(latencies)) / measured.Seconds()
	cell.P50MS = float64(percentile(latencies, 50)) / 1000
	cell.P99MS = float64(percentile(latencies, 99)) / 1000
	return cell
}

// percentile returns the p-th percentile of the sorted values, by the nearest-rank method.
func percentile(sorted []uint32, p int) uint32 {
	return sorted[max(0, (len(sorted)*p+99)/100-1)] // the rank is p% of the length, rounded up, and counts from 1
}

// Package bench is the load generator of 'fencepost bench': it measures the throughput and
// latency of a leader through the Go client, and removes the keys and leases that it has made.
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
	Leader  string          // its URL
	Options []client.Option // the credentials
	// AuthToken and TLS return them as they are now, for requests that bypass the Go client; nil: there are none.
	AuthToken func() (string, error)
	TLS       func() (*tls.Config, error)

	Works          []string      // of those that Works returns
	Clients        []int         // each work is measured with each of these numbers of clients
	SharedClients  int           // Go clients that those share; 0: each has its own
	Rate           int           // operations a second, of all together; 0: as many as they can
	Duration       time.Duration // of each cell
	StoppedReaders int           // streams of all events that nobody reads
	Held           int           // leases that are held meanwhile
}

// Cell is one line of the result: one kind of work by so many clients.
type Cell struct {
	Work          string  `json:"work"`
	Clients       int     `json:"clients"`
	SharedClients int     `json:"shared_clients,omitempty"`
	Rate          int     `json:"rate,omitempty"` // that was offered
	OpsPerSec     float64 `json:"ops_per_second"`
	P50MS         float64 `json:"p50_ms"`
	P99MS         float64 `json:"p99_ms"`
	Ops           int     `json:"ops"`
	Errors        int     `json:"errors"`
	Error         string  `json:"error,omitempty"` // the first one
	cleanUpErr    error   // why some keys or leases could not be removed
}

// Run measures all cells, and hands them to report before it cleans up. It writes notes for
// people to log. It fails if no operation of some cell succeeded.
func Run(ctx context.Context, cfg Config, log io.Writer, report func([]Cell) error) error {
	if cfg.AuthToken == nil {
		cfg.AuthToken = func() (string, error) { return "", nil }
	}
	if cfg.TLS == nil {
		cfg.TLS = func() (*tls.Config, error) { return nil, nil }
	}
	run := "bench/" + rand.Text()[:8]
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
			if cell.OpsPerSec < 0.9*float64(cfg.Rate) && cell.Ops >= 1000 { // fewer may be so by chance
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

type benchSetup struct {
	base     string
	options  []client.Option
	bearer   func() (string, error)
	tls      func() (*tls.Config, error)
	work     string
	clients  int
	shared   int
	rate     int
	duration time.Duration
	names    string // prefix of the leases and keys of this cell
}

// connect makes a Go client. It does not retry, so that what fails is an error of the result.
func (s benchSetup) connect() (*client.Client, error) {
	return client.New([]string{s.base}, append(slices.Clone(s.options), client.WithoutRetry(), client.WithAttemptTimeout(callTimeout), client.WithLogger(slog.New(slog.DiscardHandler)))...)
}

// get is for what the Go client does not do.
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

// measure runs one cell. What a worker has measured is its own until it is done.
func measure(ctx context.Context, s benchSetup) (Cell, error) {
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
	var plan *schedule // written before start is closed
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

// benchTally is what one client has measured.
type benchTally struct {
	micros     []uint32 // of each counted operation
	errors     int
	first      error
	cleanUpErr error // why the worker's key or lease could not be removed
}

func (t *benchTally) fail(err error) {
	t.errors++
	t.first = cmp.Or(t.first, err)
}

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
	counted := s.duration - s.duration/warmUpShare
	if s.rate == 0 { // else latencies include the backlog
		counted = max(counted, slowest)
	}
	cell.OpsPerSec = float64(len(all)) / counted.Seconds()
	cell.P50MS = float64(percentile(all, 50)) / 1000
	cell.P99MS = float64(percentile(all, 99)) / 1000
	return cell
}

// percentile is the smallest of the sorted values that p percent are not above.
func percentile(sorted []uint32, p int) uint32 {
	return sorted[max(0, (len(sorted)*p+99)/100-1)]
}

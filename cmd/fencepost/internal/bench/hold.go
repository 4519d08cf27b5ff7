package bench

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"fencepost/client"
)

// This file implements Config.Held: extra leases, each with one key, that are held while the cells are measured.
//
// The type worker is used here only as a handle on one lease and its key, which share a name.

const (
	holdGoroutines = 64 // how many goroutines acquire and release the extra leases
	heldTTL        = time.Hour
)

// eachHeld calls do once for each extra lease, with a worker for that lease. tokens has each lease's token, or 0 if
// it is not held, and is updated after each call. The calls are spread over holdGoroutines goroutines, each of which
// stops at its first error.
func eachHeld(ctx context.Context, s cellSetup, tokens []uint64, do func(*worker) error) error {
	api, err := s.connect()
	if err != nil {
		return err
	}
	defer api.Close()
	errs := make([]error, holdGoroutines)
	var all sync.WaitGroup
	for g := range holdGoroutines {
		all.Go(func() {
			// Goroutine g handles the leases g, g+holdGoroutines, and so on.
			for i := g; i < len(tokens) && errs[g] == nil && ctx.Err() == nil; i += holdGoroutines {
				w := worker{client: api, name: s.prefix + "/" + strconv.Itoa(i), ttl: heldTTL, token: tokens[i]}
				errs[g] = do(&w)
				tokens[i] = w.token
			}
		})
	}
	all.Wait()
	return cmp.Or(append(errs, ctx.Err())...) // the first error that is not nil
}

// leaderMemory returns the resident memory of the leader's process, as its metrics report it.
func leaderMemory(ctx context.Context, s cellSetup) (bytesUsed float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conf, err := s.tls()
	if err != nil {
		return 0, err
	}
	body, err := s.get(ctx, &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, "/metrics")
	if err != nil {
		return 0, err
	}
	defer body.Close()
	metrics, err := io.ReadAll(body)
	if err != nil {
		return 0, err
	}
	_, value, _ := bytes.Cut(metrics, []byte("\nprocess_resident_memory_bytes "))
	value, _, _ = bytes.Cut(value, []byte("\n"))
	return strconv.ParseFloat(string(value), 64)
}

// holdLeases acquires n leases, writes a key for each, and logs the time taken and the leader's memory. Call cleanUp
// even after an error. It deletes the keys and releases the leases, even if ctx is done.
func holdLeases(ctx context.Context, log io.Writer, s cellSetup, n int) (cleanUp func(), err error) {
	start, tokens := time.Now(), make([]uint64, n)
	err = eachHeld(ctx, s, tokens, func(w *worker) error {
		err := w.acquire(ctx)
		if err == nil {
			_, err = w.client.Put(ctx, w.name, nil, client.Write{Token: w.token}) // an empty value
		}
		return err
	})
	cleanUp = func() {
		ctx := context.WithoutCancel(ctx)
		if err := eachHeld(ctx, s, tokens, func(w *worker) error {
			if w.token == 0 {
				return nil
			}
			return w.deleteAndRelease(ctx)
		}); err != nil {
			fmt.Fprintf(log, "Some keys and leases under %s are left behind: %v\n", s.prefix, err)
		}
	}
	if err != nil {
		return cleanUp, fmt.Errorf("bench: hold %d leases: %w", n, err)
	}
	memory, err := leaderMemory(ctx, s)
	if err != nil {
		return cleanUp, fmt.Errorf("bench: the leader's memory: %w", err)
	}
	fmt.Fprintf(log, "%d leases with a key each were taken in %s. The leader uses %.0f MiB.\n",
		n, time.Since(start).Round(100*time.Millisecond), memory/(1<<20))
	return cleanUp, nil
}

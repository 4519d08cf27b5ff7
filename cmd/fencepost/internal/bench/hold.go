package bench

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"
)

const (
	benchHolders   = 64 // connections that take and give back the leases that are held meanwhile
	benchHeldTTLMS = 3_600_000
)

// eachHeld calls do for each of n leases, over benchHolders connections. Each of these ends at its
// first error.
func eachHeld(ctx context.Context, s benchSetup, n int, do func(c *benchClient, i int) error) error {
	errs := make([]error, benchHolders)
	var all sync.WaitGroup
	for w := range benchHolders {
		all.Go(func() {
			c := newBenchClient(s, w)
			defer c.close()
			for i := w; i < n && errs[w] == nil && ctx.Err() == nil; i += benchHolders {
				errs[w] = do(c, i)
			}
		})
	}
	all.Wait()
	return cmp.Or(append(errs, ctx.Err())...)
}

func (c *benchClient) heldPath(kind string, i int) string {
	return "/v1/" + kind + "/" + c.setup.names + "/" + strconv.Itoa(i)
}

func (c *benchClient) holdOne(ctx context.Context, i int) (token string, err error) {
	body := fmt.Appendf(nil, `{"holder":"bench","ttl_ms":%d}`, benchHeldTTLMS)
	if c.acquire, err = c.request(ctx, "POST", c.heldPath("leases", i)+"/acquire", body); err != nil {
		return "", err
	}
	if err := c.take(); err != nil {
		return "", err
	}
	return string(c.token), c.guarded(ctx, "PUT", i, string(c.token))
}

func (c *benchClient) letGo(ctx context.Context, i int, token string) error {
	if token == "" {
		return nil
	}
	if err := c.guarded(ctx, "DELETE", i, token); err != nil {
		return err
	}
	release, err := c.request(ctx, "POST", c.heldPath("leases", i)+"/release", []byte(`{"token":`+token+`}`))
	if err != nil {
		return err
	}
	return c.send(release)
}

func (c *benchClient) guarded(ctx context.Context, method string, i int, token string) error {
	r, err := c.request(ctx, method, c.heldPath("kv", i), nil)
	if err != nil {
		return err
	}
	r.http.Header.Set("Fencing-Token", token)
	return c.send(r)
}

// leaderMemory is what the leader's metrics say that its process takes.
func leaderMemory(ctx context.Context, s benchSetup) (bytesUsed float64, err error) {
	c := newBenchClient(s, 0)
	defer c.close()
	ctx, cancel := context.WithTimeout(ctx, benchCallBound)
	defer cancel()
	r, err := c.request(ctx, "GET", "/metrics", nil)
	if err != nil {
		return 0, err
	}
	if err := c.send(r); err != nil {
		return 0, err
	}
	_, value, _ := bytes.Cut(c.scratch.Bytes(), []byte("\nprocess_resident_memory_bytes "))
	value, _, _ = bytes.Cut(value, []byte("\n"))
	return strconv.ParseFloat(string(value), 64)
}

// holdBeside takes n leases with a key each, and says what that has cost. end gives them back, also if ctx is over.
func holdBeside(ctx context.Context, log io.Writer, s benchSetup, n int) (end func(), err error) {
	start, tokens := time.Now(), make([]string, n)
	err = eachHeld(ctx, s, n, func(c *benchClient, i int) (err error) {
		tokens[i], err = c.holdOne(ctx, i)
		return err
	})
	end = func() {
		ctx := context.WithoutCancel(ctx)
		if err := eachHeld(ctx, s, n, func(c *benchClient, i int) error { return c.letGo(ctx, i, tokens[i]) }); err != nil {
			fmt.Fprintf(log, "Some keys and leases under %s are left behind: %v\n", s.names, err)
		}
	}
	if err != nil {
		return end, fmt.Errorf("bench: hold %d leases: %w", n, err)
	}
	memory, err := leaderMemory(ctx, s)
	if err != nil {
		return end, fmt.Errorf("bench: the leader's memory: %w", err)
	}
	fmt.Fprintf(log, "%d leases with a key each were taken in %s. The leader uses %.0f MiB.\n",
		n, time.Since(start).Round(100*time.Millisecond), memory/(1<<20))
	return end, nil
}

package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// repeatStall is longer than Raft may take to accept an entry, so that some requests never reach the log.
const repeatStall = 3 * time.Second

// repeatAnswered acquires leases, and sends the same acquires again while the disks stall. Each
// repeat is given up before its answer. The replay checker then demands that the leases lasted (P7).
func repeatAnswered(w *world, r *rand.Rand) bool {
	if w.config.DiskBound <= repeatStall {
		return false
	}
	c := w.load.connect("impatient-" + randomKey(r))
	defer c.Close()
	ask := func(name, key string, patience time.Duration) (*client.Grant, error) {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		return c.Grant(client.WithIdempotencyKey(ctx, key), name, client.TTL(15*time.Second), client.Holder("impatient"))
	}

	held := map[string]*client.Grant{} // by idempotency key
	for i := range 4 {
		key := randomKey(r)
		if g, err := ask(fmt.Sprint("repeated/", i), key, time.Second); err == nil {
			held[key] = g
		}
	}
	if len(held) == 0 {
		return false
	}

	for _, h := range w.hosts {
		h.disk.stall()
	}
	var repeats sync.WaitGroup
	var abandoned findings
	for key, g := range held {
		after := between(r, 0, time.Second)
		patience := between(r, 100*time.Millisecond, 1500*time.Millisecond)
		repeats.Go(func() {
			time.Sleep(after)
			if _, err := ask(g.Name, key, patience); err != nil {
				abandoned.add(key)
			}
		})
	}
	time.Sleep(repeatStall)
	for _, h := range w.hosts {
		h.disk.resume()
	}
	repeats.Wait()

	time.Sleep(w.config.WaiterGrace + time.Second)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, g := range held {
		_, _ = c.Release(ctx, g.Name, g.Token) // or it expires
	}
	return len(abandoned.all) > 0
}

// cancelAttempt is a client that has left the answer to an acquire unread. It cancels that attempt,
// and often retries at the same moment. The retry and the cancel must not both succeed.
func (k *worker) cancelAttempt(ctx context.Context) {
	name := fmt.Sprintf("brief/%d", k.r.IntN(8))
	key := k.name + "-" + randomKey(k.r)
	acquire := func() (*client.Grant, error) {
		return k.c.Grant(client.WithIdempotencyKey(ctx, key), name, client.TTL(time.Second))
	}
	if _, err := acquire(); err != nil {
		return
	}

	var retried *client.Grant
	var retry sync.WaitGroup
	if k.r.IntN(3) > 0 {
		after := between(k.r, 0, 4*time.Millisecond)
		retry.Go(func() {
			time.Sleep(after)
			retried, _ = acquire()
		})
	}
	time.Sleep(between(k.r, 0, 4*time.Millisecond))
	cancelled := k.cancelFirstAttempt(ctx, name, key)
	retry.Wait()

	if retried == nil {
		return
	}
	if cancelled {
		k.l.w.wrong.add(fmt.Sprintf("P7: a retry got %s with token %d, and the cancel of the first attempt ended it", name, retried.Token))
	}
	_, _ = k.c.Release(ctx, name, retried.Token)
}

// cancelFirstAttempt says whether the cancel was acknowledged as effective. The Go client sends such
// a cancel only for its own streams, which it doesn't use in the simulator.
func (k *worker) cancelFirstAttempt(ctx context.Context, name, key string) bool {
	url := k.l.urls[k.r.IntN(len(k.l.urls))] + "/v1/leases/" + name + "/cancel"
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(`{"attempt":1}`))
	k.l.w.must(err)
	q.Header.Set(wire.HeaderIdempotencyKey, key)
	resp, err := k.l.reader.RoundTrip(q)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	var answer wire.Cancelled
	if resp.StatusCode != http.StatusOK || json.NewDecoder(resp.Body).Decode(&answer) != nil {
		return false
	}
	k.l.mischief.count("cancel by attempt answered " + strconv.FormatBool(answer.Cancelled))
	return answer.Cancelled
}

func randomKey(r *rand.Rand) string { return strconv.FormatUint(r.Uint64(), 36) }

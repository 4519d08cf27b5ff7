package partition

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// A world is one node with the default limits, and the workers of the group "g", all in fake
// time. To the node, all workers are one client.
type world struct {
	t       *testing.T
	cluster *memcluster.Cluster
	conns   chan net.Conn
	closed  chan struct{}
	owners  *owners

	requests, open, mostOpen, throttled atomic.Int64
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	bubble.Test(t, func(t *testing.T) {
		w := &world{t: t, cluster: memcluster.New(), conns: make(chan net.Conn), closed: make(chan struct{}), owners: newOwners()}
		api := httpapi.New(w.cluster.Node("n1"), httpapi.Options{Version: "test"})
		server := &http.Server{Handler: api}
		go server.Serve(w)
		t.Cleanup(func() {
			server.Close()
			api.Close()
			w.cluster.Close()
		})
		test(t, w)
	})
}

func (w *world) Addr() net.Addr { return &net.TCPAddr{} }
func (w *world) Close() error   { close(w.closed); return nil }

func (w *world) Accept() (net.Conn, error) {
	select {
	case c := <-w.conns:
		return c, nil
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

func (w *world) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case w.conns <- theirs:
		return ours, nil
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

// A link is one client's way to the node.
type link struct {
	world     *world
	transport *http.Transport
	broken    atomic.Pointer[string] // requests whose path contains this fail
}

func (l *link) cut(pathPart string) { l.broken.Store(&pathPart) }
func (l *link) heal()               { l.broken.Store(nil) }

func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	if part := l.broken.Load(); part != nil && strings.Contains(r.URL.Path, *part) {
		return nil, errors.New("the link is cut")
	}
	w := l.world
	w.requests.Add(1)
	w.mostOpen.Store(max(w.mostOpen.Load(), w.open.Add(1)))
	defer w.open.Add(-1)
	resp, err := l.transport.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusTooManyRequests {
		w.throttled.Add(1)
	}
	return resp, err
}

func (w *world) connect() (*client.Client, *link) {
	l := &link{world: w, transport: &http.Transport{DialContext: w.dial, MaxIdleConnsPerHost: workerRequests}}
	c, err := client.New([]string{"http://n1"}, client.WithTransport(l))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { c.Close(); l.transport.CloseIdleConnections() })
	return c, l
}

// A testWorker is a call of Run.
type testWorker struct {
	*link
	client *client.Client
	cancel context.CancelFunc
	done   chan struct{}
	err    error // valid once done
	log    logText
}

type logText struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logText) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// start runs a worker, whose calls of work are noted in w.owners.
func (w *world) start(count int, work Func, opts ...Option) *testWorker {
	k := &testWorker{done: make(chan struct{})}
	k.client, k.link = w.connect()
	var ctx context.Context
	ctx, k.cancel = context.WithCancel(context.Background())
	opts = append([]Option{Logger(slog.New(slog.NewTextHandler(&k.log, nil)))}, opts...)
	go func() {
		defer close(k.done)
		k.err = Run(ctx, k.client, "g", count, w.owners.note(k, work), opts...)
	}()
	w.t.Cleanup(func() { k.stop() })
	return k
}

func (k *testWorker) stop() error {
	k.cancel()
	<-k.done
	return k.err
}

func (k *testWorker) running() bool {
	select {
	case <-k.done:
		return false
	default:
		return true
	}
}

func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// wantEven fails unless these workers have all partitions, in even shares, within d.
func (w *world) wantEven(d time.Duration, count int, workers ...*testWorker) {
	w.t.Helper()
	for end := time.Now().Add(d); ; sleep(50 * time.Millisecond) {
		if err := w.owners.even(count, workers); err == nil {
			return
		} else if time.Now().After(end) {
			w.t.Fatalf("after %s: %v", d, err)
		}
	}
}

func (w *world) wantNothingHeld() {
	w.t.Helper()
	synctest.Wait()
	if held, waiters := w.cluster.Held(); held != 0 || waiters != 0 {
		w.t.Errorf("%d leases are held and %d waited for, want none", held, waiters)
	}
}

// idle is a function that does nothing until it must return.
func idle(ctx context.Context, p *Partition) error {
	select {
	case <-ctx.Done():
	case <-p.Finishing():
	}
	return nil
}

// owners notes which calls run.
type owners struct {
	mu       sync.Mutex // guards what follows
	calls    map[*Partition]*testWorker
	running  map[int]int       // by partition
	returned map[int]time.Time // by partition
	started  int
	overlaps int             // calls that began beside another of the same partition
	gaps     []time.Duration // from the end of a call to the partition's next
}

func newOwners() *owners {
	return &owners{calls: map[*Partition]*testWorker{}, running: map[int]int{}, returned: map[int]time.Time{}}
}

func (o *owners) locked(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}

func (o *owners) note(k *testWorker, work Func) Func {
	return func(ctx context.Context, p *Partition) error {
		o.locked(func() {
			o.calls[p] = k
			o.started++
			if o.running[p.Index()]++; o.running[p.Index()] > 1 {
				o.overlaps++
			} else if at, ok := o.returned[p.Index()]; ok {
				o.gaps = append(o.gaps, time.Since(at))
			}
		})
		defer o.locked(func() {
			delete(o.calls, p)
			o.running[p.Index()]--
			o.returned[p.Index()] = time.Now()
		})
		return work(ctx, p)
	}
}

// even is nil if each partition has one call that was not told to end, evenly spread over the workers.
func (o *owners) even(count int, workers []*testWorker) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	shares, partitions, calls := map[*testWorker]int{}, map[int]bool{}, 0
	for _, k := range workers {
		shares[k] = 0
	}
	for p, k := range o.calls {
		select {
		case <-p.Finishing():
		case <-p.Context().Done():
		default:
			shares[k]++
			calls++
			partitions[p.Index()] = true
		}
	}
	sizes := slices.Sorted(maps.Values(shares))
	if calls != count || len(partitions) != count || len(sizes) != len(workers) || sizes[len(sizes)-1]-sizes[0] > 1 {
		return fmt.Errorf("%d of %d partitions are worked on; the shares of %d workers are %v", len(partitions), count, len(workers), sizes)
	}
	return nil
}

func (o *owners) counts() (started, overlaps int) {
	o.locked(func() { started, overlaps = o.started, o.overlaps })
	return started, overlaps
}

// takeGaps returns them sorted, and forgets them.
func (o *owners) takeGaps() (gaps []time.Duration) {
	o.locked(func() { gaps, o.gaps = o.gaps, nil })
	slices.Sort(gaps)
	return gaps
}

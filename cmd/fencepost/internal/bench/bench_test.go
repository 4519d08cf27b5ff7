package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/memcluster"
)

// benchNode is a leader that checks what the load sends: that a lease is released
// with the token that was given, before it is acquired again.
type benchNode struct {
	tokens   atomic.Uint64
	mu       sync.Mutex // guards held, keys and acquired
	keys     map[string]bool
	most     int // keys at one time
	held     map[string]uint64
	acquired map[string]time.Time
	early    time.Duration // leases end by so much before their time
	faults   atomic.Int64
	streams  atomic.Int64
	written  sync.Map // key: the channel of its stream
	refuse   bool
}

func (n *benchNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := func(format string, args ...any) {
		n.faults.Add(1)
		http.Error(w, fmt.Sprintf(format, args...), http.StatusBadRequest)
	}
	path := r.URL.Path
	switch {
	case path == "/metrics":
		fmt.Fprintf(w, "# TYPE\nprocess_resident_memory_bytes %g\n", float64(7<<20))
	case n.refuse:
		http.Error(w, "overloaded", http.StatusServiceUnavailable)
	case strings.HasSuffix(path, "/acquire"):
		token := n.tokens.Add(1)
		n.mu.Lock()
		defer n.mu.Unlock()
		name := strings.TrimSuffix(path, "/acquire")
		if n.held[name] != 0 {
			fault("%s is held", name)
			return
		}
		n.held[name], n.acquired[name] = token, time.Now()
		json.NewEncoder(w).Encode(wire.Acquired{Token: token, TTLMS: 10_000, PreviousToken: 999})
	case strings.HasSuffix(path, "/release"), strings.HasSuffix(path, "/renew"):
		var body wire.ReleaseRequest
		err := json.NewDecoder(r.Body).Decode(&body)
		n.mu.Lock()
		defer n.mu.Unlock()
		name := path[:strings.LastIndex(path, "/")]
		if err != nil || body.Token == 0 || n.held[name] != body.Token {
			fault("token %d, held %d, %v", body.Token, n.held[name], err)
			return
		}
		if strings.HasSuffix(path, "/release") {
			n.held[name] = 0
		}
		fmt.Fprint(w, `{"released":true,"token":1,"ttl_ms":10000}`) // will do for both
	case r.Method == http.MethodGet && strings.Contains(path, "/"+workExpiry+"/"):
		n.mu.Lock()
		defer n.mu.Unlock()
		over := time.Since(n.acquired[path]) >= expiryTTL-n.early
		if over {
			n.held[path] = 0
		}
		json.NewEncoder(w).Encode(wire.Lease{Held: !over})
	case r.Method == http.MethodPut:
		if meanwhile := strings.Contains(path, "/held/"); meanwhile != (r.ContentLength == 0) || !meanwhile && r.ContentLength != valueBytes || r.Header.Get("Fencing-Token") == "" {
			fault("a write of %d bytes under %q", r.ContentLength, r.Header.Get("Fencing-Token"))
		}
		n.mu.Lock()
		n.keys[path] = true
		n.most = max(n.most, len(n.keys))
		n.mu.Unlock()
		index := fmt.Sprint(n.tokens.Add(1))
		fmt.Fprintf(w, `{"key":"k","version":%s}`, index)
		if c, ok := n.written.Load(strings.TrimPrefix(path, "/v1/kv/")); ok {
			c.(chan string) <- index
		}
	case r.Method == http.MethodDelete:
		n.mu.Lock()
		defer n.mu.Unlock()
		if name := strings.Replace(path, "/kv/", "/leases/", 1); r.Header.Get("Fencing-Token") != fmt.Sprint(n.held[name]) {
			fault("a delete under %q, held %d", r.Header.Get("Fencing-Token"), n.held[name])
			return
		}
		delete(n.keys, path)
		json.NewEncoder(w).Encode(wire.Deleted{Deleted: true})
	case path == "/v1/watch":
		n.streams.Add(1)
		w.Header().Set("Content-Type", wire.ContentTypeEvents)
		c, key := make(chan string, 1), r.URL.Query().Get("prefix")
		n.written.Store(key, c)
		for rc := http.NewResponseController(w); rc.Flush() == nil; {
			select {
			case index := <-c:
				fmt.Fprintf(w, "id: %s\nevent: put\ndata: {\"index\":%[1]s,\"key\":%q}\n\n", index, key)
			case <-r.Context().Done():
				return
			}
		}
	case r.Method != http.MethodGet:
		fault("%s %s", r.Method, path)
	default:
		json.NewEncoder(w).Encode(wire.Key{Key: "k", Version: 1})
	}
}

func startBenchNode(t *testing.T, n *benchNode) string {
	t.Helper()
	n.held, n.acquired, n.keys = make(map[string]uint64), make(map[string]time.Time), make(map[string]bool)
	s := httptest.NewServer(n)
	t.Cleanup(s.Close)
	return s.URL
}

// run returns the cells that were reported, and the log.
func run(t *testing.T, cfg Config) (cells []Cell, log string, err error) {
	var notes strings.Builder
	err = Run(t.Context(), cfg, &notes, func(c []Cell) error { cells = c; return nil })
	return cells, notes.String(), err
}

func TestBench(t *testing.T) {
	t.Parallel()
	n := new(benchNode)
	cells, log, err := run(t, Config{
		Leader: startBenchNode(t, n), Duration: 200 * time.Millisecond, Clients: []int{1, 3},
		Works: []string{"acquire-release", "renew", "write", "read"}, Held: 100,
	})
	if err != nil || !strings.Contains(log, "100 leases") || !strings.Contains(log, " 7 MiB") || n.most < 100 {
		t.Fatalf("%v with %d keys at the most: %s", err, n.most, log)
	}
	if len(cells) != 8 {
		t.Fatalf("%d cells, want 4 works by 2 numbers of clients", len(cells))
	}
	for _, c := range cells {
		if c.Ops == 0 || c.OpsPerSec <= 0 || c.Errors != 0 || c.P50MS <= 0 || c.P99MS < c.P50MS {
			t.Errorf("%+v", c)
		}
	}
	if n.faults.Load() != 0 {
		t.Errorf("%d wrong requests", n.faults.Load())
	}
	for name, token := range n.held {
		if token != 0 {
			t.Errorf("lease %s is left behind", name)
		}
	}
	if len(n.keys) != 0 {
		t.Errorf("keys are left behind: %v", n.keys)
	}
}

// Each write is counted once the client's own stream has told of it, and readers
// that do not read are there beside it.
func TestBenchWatchBesideStoppedReaders(t *testing.T) {
	t.Parallel()
	n := new(benchNode)
	leader := startBenchNode(t, n)
	cells, log, err := run(t, Config{Leader: leader, Duration: 600 * time.Millisecond, Clients: []int{3}, Works: []string{workWatch}, StoppedReaders: 4})
	if err != nil || len(cells) != 1 {
		t.Fatalf("%v: %+v %s", err, cells, log)
	}
	if c := cells[0]; c.Ops == 0 || c.Errors != 0 || n.faults.Load() != 0 {
		t.Errorf("%+v, %d wrong requests", c, n.faults.Load())
	}
	if got := n.streams.Load(); got != 3+4 {
		t.Errorf("%d streams, want those of 3 clients and 4 stopped readers", got)
	}
}

// A lease that is free before its time is an error, however fast it looks.
func TestP7_BenchSeesEarlyExpiry(t *testing.T) {
	t.Parallel()
	n := new(benchNode)
	leader := startBenchNode(t, n)
	cells, log, err := run(t, Config{Leader: leader, Duration: time.Second, Clients: []int{2}, Works: []string{workExpiry}})
	if err != nil || len(cells) != 1 {
		t.Fatalf("%v: %+v %s", err, cells, log)
	}
	if c := cells[0]; c.Ops == 0 || c.Errors != 0 {
		t.Errorf("leases that end on time: %+v", c)
	}
	early := &benchNode{early: expiryPollLead / 2}
	startBenchNode(t, early)
	synctest.Test(t, func(t *testing.T) { // in real time, a busy machine would look too late
		api, err := client.New([]string{"http://node"}, client.WithTransport(early))
		if err != nil {
			t.Fatal(err)
		}
		defer api.Close()
		s := cellSetup{work: workExpiry}
		var tally workerTally
		newSchedule(time.Second, 0).run(t.Context(), newWorker(s, api, "bench/"+workExpiry+"/0").operate, &tally)
		if cell := summarize(s, []workerTally{tally}); cell.Ops != 0 || !strings.Contains(cell.Error, "10ms early") {
			t.Errorf("leases that end %s early: %+v", early.early, cell)
		}
	})
}

// RoundTrip answers without a network.
func (n *benchNode) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	n.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestBenchWithoutSuccessFails(t *testing.T) {
	t.Parallel()
	leader := startBenchNode(t, &benchNode{refuse: true})
	for _, work := range Works() {
		cells, log, err := run(t, Config{Leader: leader, Duration: 150 * time.Millisecond, Clients: []int{2}, Works: []string{work}})
		if err == nil || !strings.Contains(log, "503") || len(cells) != 1 || cells[0].Work != work {
			t.Errorf("%s: %v: %+v %s", work, err, cells, log)
		}
	}
}

func TestEveryWorkOnSharedClientsAtARate(t *testing.T) {
	t.Parallel()
	cluster := memcluster.New()
	defer cluster.Close()
	h := httpapi.New(cluster.Node("n1"), httpapi.Options{})
	var streams atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.StreamPath {
			streams.Add(1)
		}
		h.ServeHTTP(w, r)
	}))
	defer s.Close()
	defer h.Close()
	cells, log, err := run(t, Config{Leader: s.URL, Duration: 200 * time.Millisecond, Clients: []int{16}, SharedClients: 2, Rate: 200, Works: Works()})
	if err != nil || len(cells) != len(Works()) {
		t.Fatalf("%v: %+v %s", err, cells, log)
	}
	for _, c := range cells {
		if c.Errors != 0 {
			t.Errorf("%+v", c)
		}
	}
	if got := int(streams.Load()); got > 2*len(cells) {
		t.Errorf("%d streams in %d cells, want at most two in each", got, len(cells))
	}
	if held, waiters := cluster.Held(); held != 0 || waiters != 0 {
		t.Errorf("%d leases and %d waiters are left behind", held, waiters)
	}
}

// Each operation takes 10 ms, and 1000 arrive in a second.
func TestTimeBehindTheScheduleIsLatency(t *testing.T) {
	for _, tt := range []struct {
		clients                    int
		ops, leastP50MS, mostP50MS float64
	}{
		{100, 1000, 10, 10},
		{5, 500, 2500, 3500}, // half as fast: after the median 6 s, it is 3 s behind
	} {
		synctest.Test(t, func(t *testing.T) {
			s := cellSetup{workers: tt.clients, rate: 1000, duration: 10 * time.Second}
			plan, tallies := newSchedule(s.duration, s.rate), make([]workerTally, s.workers)
			var all sync.WaitGroup
			for i := range tallies {
				all.Go(func() {
					plan.run(t.Context(), func(context.Context) (time.Duration, error) {
						time.Sleep(10 * time.Millisecond)
						return 10 * time.Millisecond, nil
					}, &tallies[i])
				})
			}
			all.Wait()
			if c := summarize(s, tallies); c.OpsPerSec < 0.9*tt.ops || c.OpsPerSec > 1.1*tt.ops || c.P50MS < tt.leastP50MS || c.P50MS > tt.mostP50MS {
				t.Errorf("got %+v, want %+v", c, tt)
			}
		})
	}
}

func TestPercentile(t *testing.T) {
	hundred := make([]uint32, 100)
	for i := range hundred {
		hundred[i] = uint32(i + 1)
	}
	for _, tt := range []struct {
		sorted []uint32
		p      int
		want   uint32
	}{{hundred, 50, 50}, {hundred, 99, 99}, {[]uint32{7}, 50, 7}, {[]uint32{7}, 99, 7}, {[]uint32{1, 9}, 50, 1}, {[]uint32{1, 9}, 99, 9}} {
		if got := percentile(tt.sorted, tt.p); got != tt.want {
			t.Errorf("percentile %d of %d values: got %d, want %d", tt.p, len(tt.sorted), got, tt.want)
		}
	}
}

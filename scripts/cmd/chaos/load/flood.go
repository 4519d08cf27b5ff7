//go:build linux

package load

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
)

// A flood is a process of its own that sends requests as fast as it can, so that the clients
// that are judged keep their own processor time.
type flood struct {
	kind        string
	connections int
	token       uint64 // to write with; 0: none, and the flood leaves no entry in the log
	urls        []string
	credentials testbed.Credentials
	client      *http.Client

	mu sync.Mutex // guards done
	FloodResult
}

// FloodResult is what a flood prints at its end.
type FloodResult struct {
	Answered  int     `json:"answered"`   // 200 to 499, unless it is denied
	Denied    int     `json:"denied"`     // 401; and 403, unless the flood is meant to be refused
	Refused   int     `json:"refused"`    // 503 and 429
	Unknown   int     `json:"unknown"`    // other 5xx
	Broken    int     `json:"broken"`     // connections
	Held      int     `json:"held"`       // connections that were opened to be held, and not to be answered
	RefusedMS []int64 `json:"refused_ms"` // how long some of the refusals took
}

// Landed is how many times the flood reached the cluster.
func (r *FloodResult) Landed() int { return r.Answered + r.Refused + r.Held }

// Kinds of floods. Those that are not read leave their answers unread until the end.
const (
	FloodMix      = "mix"      // writes, acquisitions, lists and watches; needs a token
	FloodRenewals = "renewals" // large batches of renewals whose tokens hold nothing
	FloodRenewal  = "renewal"  // of the lease that the token holds, again and again
	FloodLists    = "lists"
	FloodValues   = "values"  // not read
	FloodWatches  = "watches" // not read
	FloodMirrors  = "mirrors" // of all keys and leases; not read

	// Streams of operations, as full as the leader lets them be. Without a token they only read.
	FloodStreams       = "streams"
	FloodUnreadStreams = "unread-streams" // reads, whose answers are not read

	// What a node refuses without asking its log: puts without a token, and unknown calls.
	FloodRefused        = "refused"
	FloodRefusedStreams = "refused-streams"

	// Connections that send no whole request:
	FloodIdle    = "idle"    // nothing, not even a TLS handshake
	FloodHeaders = "headers" // a header, a line a second
	FloodBodies  = "bodies"  // nearly all of a body, and then a byte a second
	FloodEndless = "endless" // a body without an end
)

// held is how each kind of flood that sends no whole request begins, and how it goes on.
// The auth token follows the first line.
var held = map[string]struct {
	first, begin, more string
	pause              time.Duration
}{
	FloodIdle:    {"", "", "", time.Second},
	FloodHeaders: {"GET /v1/leases HTTP/1.1\r\n", "Host: x\r\n", "X-More: x\r\n", time.Second},
	FloodBodies:  {"PUT /v1/kv/flood-slow HTTP/1.1\r\n", "Host: x\r\nFencing-Token: 1\r\nContent-Length: 500000\r\n\r\n" + strings.Repeat("v", 400_000), "v", time.Second},
	FloodEndless: {"PUT /v1/kv/flood-endless HTTP/1.1\r\n", "Host: x\r\nFencing-Token: 1\r\nTransfer-Encoding: chunked\r\n\r\n", "2000\r\n" + strings.Repeat("v", 8192) + "\r\n", 0},
}

// FloodLease is the name of the lease under which floods write.
const FloodLease = "flood"

// FloodMain is the process: chaos flood -kind KIND -connections N -time D URL...
func FloodMain(args []string) error {
	f := &flood{}
	flags := flag.NewFlagSet("flood", flag.ContinueOnError)
	flags.StringVar(&f.kind, "kind", FloodMix, "mix, renewals, renewal, lists, values, watches, mirrors, streams, unread-streams, refused, refused-streams, idle, headers, bodies or endless")
	flags.IntVar(&f.connections, "connections", 1000, "how many")
	flags.Uint64Var(&f.token, "token", 0, "to write with")
	hold := flags.Duration("time", 10*time.Second, "how long")
	if err := flags.Parse(args); err != nil {
		return err
	}
	f.urls = flags.Args()
	var err error
	f.credentials, err = testbed.InheritedCredentials()
	if err != nil {
		return err
	}
	// A small buffer, so that the server soon feels a reader that doesn't read.
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, network, addr)
		if err == nil && f.unread() {
			err = c.(*net.TCPConn).SetReadBuffer(4 << 10)
		}
		return c, err
	}
	transport := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: f.connections, DisableCompression: true, TLSClientConfig: f.credentials.TLS}
	f.client = &http.Client{Transport: f.credentials.Authorized(transport)}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go f.end(*hold, cancel)
	var wg sync.WaitGroup
	for i := range f.connections {
		wg.Go(func() {
			for try := i; ctx.Err() == nil; try++ {
				if _, ok := held[f.kind]; ok {
					f.hold(ctx, dial, f.urls[i%len(f.urls)])
				} else if f.kind == FloodStreams || f.kind == FloodRefusedStreams || f.kind == FloodUnreadStreams {
					f.stream(ctx, f.urls[try%len(f.urls)]) // only the leader grants one
				} else {
					f.send(ctx, f.urls[i%len(f.urls)])
				}
			}
		})
	}
	wg.Wait()
	return json.NewEncoder(os.Stdout).Encode(f.FloodResult)
}

func (f *flood) unread() bool {
	return f.kind == FloodValues || f.kind == FloodWatches || f.kind == FloodMirrors || f.kind == FloodUnreadStreams
}

// landBound is how much longer a flood may take until it has reached the cluster as often as it has
// connections.
const landBound = time.Minute

// end ends the flood in time, but not before it has landed: a busy machine needs longer for that.
func (f *flood) end(hold time.Duration, cancel func()) {
	defer cancel()
	time.Sleep(hold)
	for bound := time.Now().Add(landBound); time.Now().Before(bound); time.Sleep(50 * time.Millisecond) {
		landed := 0
		f.note(func(r *FloodResult) { landed = r.Landed() })
		if landed >= f.connections {
			return
		}
	}
}

type dialer func(ctx context.Context, network, address string) (net.Conn, error)

// connect opens a connection to be held.
func (f *flood) connect(ctx context.Context, dial dialer, url string) (net.Conn, error) {
	_, address, _ := strings.Cut(url, "://")
	raw, err := dial(ctx, "tcp", address)
	if err != nil || f.credentials.TLS == nil || f.kind == FloodIdle {
		return raw, err
	}
	config := f.credentials.TLS.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address) // the dial has checked the address
	c := tls.Client(raw, config)
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// opening is what a held connection sends first.
func (f *flood) opening() io.Reader {
	how := held[f.kind]
	start := bytes.NewBufferString(how.first)
	if how.first != "" {
		header := http.Header{}
		f.credentials.Authorize(header)
		_ = header.Write(start) // a buffer takes everything
	}
	return io.MultiReader(start, strings.NewReader(how.begin))
}

// hold opens a connection and keeps it busy until the server has had enough of it.
func (f *flood) hold(ctx context.Context, dial dialer, url string) {
	c, err := f.connect(ctx, dial, url)
	if err != nil {
		f.note(func(d *FloodResult) { d.Broken++ })
		testbed.Sleep(ctx, 100*time.Millisecond)
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	f.note(func(d *FloodResult) { d.Held++ })
	how := held[f.kind]
	_, err = io.Copy(c, f.opening())
	for err == nil {
		if how.pause > 0 {
			err = c.SetReadDeadline(time.Now().Add(how.pause))
			answer := make([]byte, 512)
			if _, closed := c.Read(answer); err == nil && !errors.Is(closed, os.ErrDeadlineExceeded) {
				if bytes.HasPrefix(answer, []byte("HTTP/1.1 401")) || bytes.HasPrefix(answer, []byte("HTTP/1.1 403")) {
					f.note(func(d *FloodResult) { d.Denied++ })
				}
				return
			}
		}
		if err == nil {
			_, err = io.WriteString(c, how.more)
		}
	}
}

// send makes one request and notes the answer.
func (f *flood) send(ctx context.Context, url string) {
	r := f.request(ctx, url)
	began := time.Now()
	resp, err := f.client.Do(r)
	if err != nil {
		if ctx.Err() == nil {
			f.note(func(d *FloodResult) { d.Broken++ })
			testbed.Sleep(ctx, 100*time.Millisecond)
		}
		return
	}
	defer resp.Body.Close()
	f.count(resp.StatusCode, time.Since(began))
	switch {
	case f.unread():
		<-ctx.Done()
	case strings.HasSuffix(r.URL.Path, "/watch"):
		testbed.Sleep(ctx, 500*time.Millisecond)
	default:
		io.Copy(io.Discard, resp.Body)
	}
}

// count notes an answer, and how long it took.
func (f *flood) count(status int, took time.Duration) {
	f.note(func(d *FloodResult) {
		switch {
		case status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests:
			if d.Refused++; len(d.RefusedMS) < 100_000 {
				d.RefusedMS = append(d.RefusedMS, took.Milliseconds())
			}
		case status == http.StatusUnauthorized, status == http.StatusForbidden && f.kind != FloodRefused && f.kind != FloodRefusedStreams:
			d.Denied++
		case status >= 500:
			d.Unknown++
		default:
			d.Answered++
		}
	})
}

func (f *flood) note(what func(*FloodResult)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	what(&f.FloodResult)
}

func (f *flood) request(ctx context.Context, url string) *http.Request {
	method, path, body := http.MethodGet, "/v1/leases?limit=1000", ""
	switch f.kind {
	case FloodRenewals:
		method, path, body = http.MethodPost, "/v1/renew", deadRenewals
	case FloodRenewal:
		method, path, body = http.MethodPost, "/v1/leases/"+FloodLease+"/renew", fmt.Sprintf(`{"token":%d}`, f.token)
	case FloodRefused:
		method, path = http.MethodPut, []string{"/v1/kv/refused", "/v1/unknown"}[rand.IntN(2)]
	case FloodValues:
		path = "/v1/kv?values=true&limit=1000"
	case FloodWatches:
		path = "/v1/watch?renewals=true"
	case FloodMirrors:
		path = "/v1/mirror"
	case FloodMix:
		switch n := rand.IntN(100); {
		case n < 45:
			method, path, body = http.MethodPut, fmt.Sprint("/v1/kv/flood", rand.IntN(5000)), strings.Repeat("v", 1024)
		case n < 90:
			method, path = http.MethodPost, fmt.Sprintf("/v1/leases/flood%d/acquire", rand.IntN(20_000))
			body = fmt.Sprintf(`{"holder":"flood","ttl_ms":2000,"wait_ms":%d}`, rand.IntN(2)*500)
		case n >= 97:
			path = "/v1/watch"
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, url+path, strings.NewReader(body))
	if err != nil {
		panic(err) // the address comes from us
	}
	if method == http.MethodPut && f.kind != FloodRefused {
		r.Header.Set("Fencing-Token", fmt.Sprint(f.token))
	}
	return r
}

// deadRenewals is as large a batch as there may be, of leases that never were.
var deadRenewals = func() string {
	var all []string
	for i := range 1000 {
		all = append(all, fmt.Sprintf(`{"name":"%s%d","token":1}`, FloodLease+strings.Repeat("n", 475), i))
	}
	return `{"leases":[` + strings.Join(all, ",") + `]}`
}()

// StartFlood starts the process; the function waits for its end. prefix is what runs it.
// The wait fails if permissions have stopped the flood, which is then not the load that it is meant to be.
func StartFlood(ctx context.Context, prefix []string, credentials testbed.Credentials, args []string) (wait func() (FloodResult, error), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	line := slices.Concat(prefix, []string{self, "flood"}, args)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Stderr, cmd.Env = os.Stderr, credentials.Environ()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() (r FloodResult, err error) {
		err = json.NewDecoder(out).Decode(&r)
		if r.Denied > 0 {
			err = fmt.Errorf("permissions denied %d requests of the flood", r.Denied)
		}
		return r, errors.Join(err, cmd.Wait())
	}, nil
}

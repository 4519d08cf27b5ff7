//go:build conformance && linux

package conformance

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// fields are those of a request to an adapter.
type fields = map[string]any

// line is an event or a result from an adapter.
type line struct {
	ID                     int
	Event, Kind, Name      string
	Outcome, Code, Message string
	Token, Version, Index  uint64
	Found, Ran             bool
	Value                  []byte `json:"value_base64"`
	WaitedMS               int64  `json:"waited_ms"`
	Abilities              []string
	Keys                   keys
	Holders                []holder
	Current                bool
	Leases                 map[string][]holder
}

// keys is the field of that name: an array in the result of a list, and an object in a mirror's view.
type keys struct {
	listed   []string
	mirrored map[string]mirroredKey
}

func (k *keys) UnmarshalJSON(text []byte) error {
	if text[0] == '[' {
		return json.Unmarshal(text, &k.listed)
	}
	return json.Unmarshal(text, &k.mirrored)
}

// is matches an outcome, such as "ok", or a refusal, such as "refused lease_held".
// "refused" alone is a refusal without a code.
func (l line) is(outcome string) bool {
	if l.Outcome == "refused" {
		return outcome == strings.TrimSpace("refused "+l.Code)
	}
	return outcome == l.Outcome
}

func (l line) String() string { return strings.TrimSpace(l.Outcome + " " + l.Code + " " + l.Message) }

// adapter is a running adapter program.
type adapter struct {
	t   testing.TB
	pid int
	in  io.WriteCloser

	patience  time.Duration // of its client
	abilities []string      // the optional parts of the protocol that it knows

	mu         sync.Mutex // guards what follows
	calls      int
	lines      map[int][]line
	transcript []string
	log        []string // the lines of stderr
	broken     error    // why no more lines will come
}

// start runs the client's adapter, without connecting it.
func (s *scene) start(env ...string) *adapter {
	a := &adapter{t: s.TB, lines: map[int][]line{}}
	cmd := exec.Command("sh", "-c", s.command)
	cmd.Dir = root
	cmd.Env = append(slices.DeleteFunc(os.Environ(), configuresClients), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	s.must(err)
	stdout, err := cmd.StdoutPipe()
	s.must(err)
	stderr, err := cmd.StderrPipe()
	s.must(err)
	s.must(s.network.Do(cmd.Start))
	a.pid, a.in = cmd.Process.Pid, in
	var reading sync.WaitGroup
	reading.Go(func() { a.read(stdout) })
	reading.Go(func() {
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			a.note("log", lines.Text())
			a.mu.Lock()
			a.log = append(a.log, lines.Text())
			a.mu.Unlock()
		}
		io.Copy(io.Discard, stderr)
	})
	s.Cleanup(func() {
		syscall.Kill(-a.pid, syscall.SIGKILL)
		in.Close()
		reading.Wait()
		cmd.Wait()
		if s.Failed() {
			s.Logf("the adapter:\n%s", strings.Join(a.transcript[max(0, len(a.transcript)-60):], "\n"))
		}
	})
	return a
}

func configuresClients(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return strings.HasPrefix(name, "FENCEPOST_") || name == "NODE_EXTRA_CA_CERTS" || strings.HasSuffix(strings.ToLower(name), "_proxy")
}

// connect starts an adapter whose client goes through the proxy and is patient, unless settings say otherwise.
func (s *scene) connect(settings ...fields) *adapter {
	return s.start().connect(append([]fields{{"endpoints": s.endpoints()}}, settings...)...)
}

// impatient is the setting of a client whose calls are to give up.
func impatient() fields { return fields{"patience_ms": 1000} }

func (a *adapter) connect(settings ...fields) *adapter {
	all := fields{"patience_ms": int(patience.Milliseconds())}
	for _, f := range settings {
		maps.Copy(all, f)
	}
	a.patience = time.Duration(all["patience_ms"].(int)) * time.Millisecond
	a.abilities = a.send("connect", all).want("ok").Abilities
	return a
}

// needs skips the case if somebody else's adapter lacks an ability. Ours must have them all.
func (a *adapter) needs(abilities ...string) *adapter {
	for _, ability := range abilities {
		switch {
		case slices.Contains(a.abilities, ability):
		case *adapterFlag != "":
			a.t.Skipf("the adapter lacks the ability %q", ability)
		default:
			a.t.Fatalf("the adapter lacks the ability %q", ability)
		}
	}
	return a
}

func (a *adapter) read(stdout io.Reader) {
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 4<<20)
	var err error
	for err == nil && lines.Scan() {
		a.note("←", lines.Text())
		var l line
		if err = json.Unmarshal(lines.Bytes(), &l); err == nil {
			a.mu.Lock()
			a.lines[l.ID] = append(a.lines[l.ID], l)
			a.mu.Unlock()
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.broken = errors.New("the adapter has exited"); err != nil {
		a.broken = fmt.Errorf("the adapter wrote an invalid line: %w", err)
	}
}

func (a *adapter) exited() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.broken != nil
}

func (a *adapter) note(direction, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.transcript = append(a.transcript, fmt.Sprintf("%s %s %.2000s", time.Now().Format("04:05.000"), direction, text))
}

// shows says whether a result or the log contains the text.
func (a *adapter) shows(text string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.transcript, func(l string) bool { return !strings.Contains(l, " → ") && strings.Contains(l, text) })
}

func (a *adapter) signal(sig syscall.Signal) {
	if err := syscall.Kill(-a.pid, sig); err != nil {
		a.t.Fatal(err)
	}
}

// call is a request that was sent to an adapter.
type call struct {
	*adapter
	id   int
	what string
	sent time.Time
	// mayRunOut is the earliest time at which its lease can have run out. It is zero without a lease.
	mayRunOut time.Time
}

func (a *adapter) send(op string, all ...fields) *call {
	a.mu.Lock()
	a.calls++
	c := &call{adapter: a, id: a.calls, sent: time.Now()}
	a.mu.Unlock()
	request := fields{"id": c.id, "op": op}
	for _, f := range all {
		maps.Copy(request, f)
	}
	text, err := json.Marshal(request)
	if err == nil {
		c.what = fmt.Sprintf("%.200s", text)
		a.note("→", string(text))
		_, err = a.in.Write(append(text, '\n'))
	}
	if err != nil {
		a.t.Fatalf("sending %s: %v", op, err)
	}
	return c
}

// forever is a wait without a limit.
const forever = -time.Millisecond

// ask begins a hold.
func (a *adapter) ask(name string, ttl, wait time.Duration) *call {
	c := a.send("hold", acquisition(name, ttl, wait))
	c.mayRunOut = c.sent.Add(ttl / 2) // the other half allows for the client's margin
	return c
}

func acquisition(name string, ttl, wait time.Duration) fields {
	return fields{"name": name, "ttl_ms": ttl.Milliseconds(), "wait_ms": wait.Milliseconds(), "holder": "adapter"}
}

// hold returns once the client works under the lease.
func (a *adapter) hold(name string, ttl time.Duration) *call {
	c := a.ask(name, ttl, patience)
	c.token()
	return c
}

func (a *adapter) get(key string) *call { return a.send("get", fields{"key": key}) }

// about sends a request that refers to this one.
func (c *call) about(op string, all ...fields) *call {
	next := c.send(op, append(all, fields{"call": c.id})...)
	next.mayRunOut = c.mayRunOut
	return next
}

func (c *call) put(key, text string, more ...fields) *call {
	return c.about("put", append(more, fields{"key": key, "text": text})...)
}

// finish ends the work, which has to be a success.
func (c *call) finish() line { c.about("finish"); return c.want("ok") }

// received is what the adapter has said about the call until now.
func (c *call) received() []line {
	c.mu.Lock()
	lines, broken := c.lines[c.id], c.broken
	c.mu.Unlock()
	if broken != nil {
		c.t.Fatalf("%s: %v", c.what, broken)
	}
	return lines
}

// next waits for the call's line with this index.
func (c *call) next(i int) line {
	var lines []line
	poll.Eventually(c.t, "the adapter answers "+c.what, func() bool {
		lines = c.received()
		return len(lines) > i || c.ended()
	})
	lines = c.received()
	return lines[min(i, len(lines)-1)]
}

// event waits for the call's first line, which has to be this event.
func (c *call) event(name string) line {
	l := c.next(0)
	if l.Event != name {
		c.blame(l).Fatalf("%s: got %s%s, want the event %s", c.what, l.Event, l, name)
	}
	return l
}

func (c *call) token() uint64 { return c.event("held").Token }

func (c *call) ended() bool {
	lines := c.received()
	return len(lines) > 0 && lines[len(lines)-1].Outcome != ""
}

// running fails if the call has ended.
func (c *call) running() {
	if c.ended() {
		c.blame(c.result()).Fatalf("%s: it has ended: %s", c.what, c.result())
	}
}

func (c *call) result() line {
	poll.Eventually(c.t, "the adapter ends "+c.what, c.ended)
	lines := c.received()
	return lines[len(lines)-1]
}

// want waits for the result, which has to be this one.
func (c *call) want(outcome string) line {
	l := c.result()
	if l.is(outcome) {
		return l
	}
	t := c.blame(l)
	if outcome == "lost" { // a stall never lets a client use a lost lease
		t = c.t
	}
	t.Fatalf("%s: got %s, want %s", c.what, l, outcome)
	return l
}

// wantBeforeWork is want for a hold or once whose work must not start.
func (c *call) wantBeforeWork(outcome string) {
	if c.next(0).Event == "held" {
		c.t.Fatalf("%s: the work has started, want %s", c.what, outcome)
	}
	c.want(outcome)
}

// blame returns the test that an unwanted result fails. A stall can only make a client give up,
// and only when its lease, its patience or an attempt has had the time to run out.
func (c *call) blame(l line) testing.TB {
	ranOut := !c.mayRunOut.IsZero() && !time.Now().Before(c.mayRunOut)
	if ranOut && (l.is("lost") || l.is("refused lease_lost") || l.is("unknown")) {
		return timedTB{c.t}
	}
	took := time.Since(c.sent)
	if l.is("unavailable") && took >= min(c.patience, shortestTimeout) {
		return timedTB{c.t}
	}
	if l.is("unknown") && took >= stall { // one attempt that times out is enough
		return timedTB{c.t}
	}
	return c.t
}

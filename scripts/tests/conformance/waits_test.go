//go:build conformance && linux

package conformance

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The nodes keep a waiter's place for longer than any case runs, so only the client can end these waits.
func cancelledWait(s *scene) {
	name := s.name("job")
	token := s.take(name)
	waiter := s.connect().ask(name, time.Hour, forever)
	s.queue(name, 1)
	waiter.about("cancel")
	waiter.want("cancelled")
	s.queue(name, 0)
	s.release(name, token)
	s.free(name)
}

func cancelCrossesTheGrant(s *scene) {
	name := s.name("job")
	grant := s.proxy.Inject(acquires, faultproxy.After(faultproxy.Hang))
	waiter := s.connect().ask(name, time.Hour, forever)
	grant.Applied(s)
	waiter.about("cancel")
	waiter.want("cancelled")
	s.free(name)
}

func cancelOvertakesTheAcquire(s *scene) {
	late := s.proxy.Inject(acquires, faultproxy.Hang)
	waiter := s.connect().ask(s.name("job"), time.Hour, forever)
	acquire := late.Landed(s)
	cancel := s.proxy.Inject(cancels, pass)
	waiter.about("cancel")
	waiter.want("cancelled")
	cancel.Applied(s)
	equal(s, "the status of the late acquire", s.deliver(acquire), http.StatusConflict)
}

func unknownAcquire(s *scene) {
	a, round := s.connect(impatient()), 0
	s.until("an acquire is granted and ends unknown", func() bool {
		round++
		name := s.name(fmt.Sprint("job", round))
		lost := s.proxy.Inject(acquires, faultproxy.After(faultproxy.Reset))
		got := a.ask(name, time.Hour, 0).result()
		if !slices.ContainsFunc(lost.Hits(), func(x *exchange) bool { return x.Answer().Status == http.StatusOK }) {
			return false
		}
		equal(s, "the outcome", got.Outcome, "unknown")
		s.free(name)
		return true
	})
}

func heldByAnother(s *scene) {
	const wait = 1500 * time.Millisecond
	a, name := s.connect(), s.name("job")
	s.take(name)
	a.ask(name, time.Hour, 0).want("refused lease_held")
	began := time.Now()
	a.ask(name, time.Hour, wait).want("refused lease_held")
	if waited := time.Since(began); waited < wait*9/10 {
		s.Errorf("it gave up after %s, want %s", waited, wait)
	}
	s.queue(name, 0)
}

// lineUp puts three waiters into the queue.
func (s *scene) lineUp(a *adapter, name string) (waiters []*call, tickets []uint64) {
	for i := range 3 {
		waiters = append(waiters, a.ask(name, time.Hour, forever))
		tickets = s.queue(name, i+1)
	}
	return waiters, tickets
}

// servedInTurn checks that the waiters get the lease in order, each by its first ticket.
func (s *scene) servedInTurn(waiters []*call, tickets []uint64, release func()) {
	from := s.index()
	release()
	var tokens []uint64
	for _, w := range waiters {
		tokens = append(tokens, w.token())
		w.finish()
	}
	var granted, by []uint64
	for _, e := range s.events(from) {
		if e.Kind == "granted" {
			granted, by = append(granted, e.Token), append(by, e.Ticket)
		}
	}
	equal(s, "the tokens of the grants", fmt.Sprint(granted), fmt.Sprint(tokens))
	equal(s, "the tickets of the grants", fmt.Sprint(by), fmt.Sprint(tickets))
}

func longWait(s *scene) {
	const proxyTimeout = 45 * time.Second
	name := s.name("job")
	token := s.take(name)
	overlapped := make(chan struct{}, 1)
	var last *exchange
	s.proxy.Inject(func(x *exchange) bool {
		if acquires(x) {
			if last != nil && last.Context().Err() == nil && x.Arrived.Sub(last.Arrived) > time.Second && len(overlapped) == 0 {
				overlapped <- struct{}{}
			}
			last = x
		}
		return false
	}, faultproxy.Pass)
	waiter := s.connect().ask(name, time.Hour, forever)
	tickets := s.queue(name, 1)
	// A slow machine can make the client leave a node, and then the overlap comes later.
	poll.Within(s.timed(), 3*patience, "the next request is sent before the last is closed", func() bool {
		waiter.running()
		for _, x := range s.proxy.Seen(acquires) {
			if !x.Closed() && time.Since(x.Arrived) > proxyTimeout {
				s.timed().Fatalf("a request has been silent for %s", proxyTimeout)
			}
		}
		return len(overlapped) > 0
	})
	s.servedInTurn([]*call{waiter}, tickets, func() { s.release(name, token) })
}

// The node hangs only when the wait has begun. The client has to notice before its request would end anyway.
func waitAtAHungNode(s *scene) {
	name := s.name("job")
	token := s.take(name)
	waiter := s.connect().ask(name, time.Hour, forever)
	tickets := s.queue(name, 1)
	s.until("the node hangs at which the client waits", func() bool {
		sent := s.proxy.Seen(acquires)
		at := sent[len(sent)-1].Front
		hung := s.proxy.Inject(func(x *exchange) bool { return x.Front == at }, faultproxy.Hang)
		defer hung.Remove()
		poll.Eventually(s.TB, "the client waits at another node", func() bool {
			waiter.running()
			return slices.ContainsFunc(s.proxy.Seen(acquires)[len(sent):], func(x *exchange) bool { return x.Front != at })
		})
		return slices.ContainsFunc(hung.Hits(), func(x *exchange) bool { return !faultproxy.Changes(x) }) // it has checked the node
	})
	s.servedInTurn([]*call{waiter}, tickets, func() { s.release(name, token) })
}

func placeIsGone(s *scene) {
	name := s.name("job")
	token := s.take(name)
	waiter := s.connect().ask(name, time.Hour, forever)
	before := s.queue(name, 1)
	cancelled, err := s.observer.Cancel(s.ctx(), name, s.proxy.Seen(acquires)[0].Key())
	s.must(err)
	equal(s, "the fault landed", cancelled, true)
	tickets := s.queue(name, 1)
	equal(s, "the ticket is new", tickets[0] > before[0], true)
	s.servedInTurn([]*call{waiter}, tickets, func() { s.release(name, token) })
}

// The lease was granted and has expired while the client was cut off.
func grantIsGone(s *scene) {
	gone := s.proxy.Inject(faultproxy.First(acquires), faultproxy.Refuse(wire.CodeLeaseLost))
	s.connect().ask(s.name("job"), time.Hour, forever).token()
	first, sent := gone.Landed(s), s.proxy.Seen(acquires)
	// On a slow machine, the client may miss the refusal.
	equal(s.timed(), "the key is new", sent[len(sent)-1].Key() != first.Key(), true)
}

// One wait begins before the outage, and one in it.
func waitOutlastsAnOutage(s *scene) {
	const outage = 12 * time.Second // longer than the patience, and than the time that clients try to connect
	a, name := s.connect(impatient()), s.name("job")
	token := s.take(name)
	early := a.ask(name, time.Hour, forever)
	tickets := s.queue(name, 1)
	s.proxy.Down()
	late := a.ask(name, time.Hour, forever)
	a.get(s.name("k")).want("unavailable")
	time.Sleep(outage)
	early.running()
	late.running()
	s.must(s.proxy.Up())
	tickets = append(tickets, s.queue(name, 2)[1])
	s.servedInTurn([]*call{early, late}, tickets, func() { s.release(name, token) })
}

// nginx takes a request that times out for a dead node, and then fails the requests of other clients.
func waitBehindNginx(s *scene) {
	testtools.Need(s, "nginx")
	dir, address := s.TempDir(), fmt.Sprint("127.0.0.1:", testtools.Ports(s, 1)[0])
	var servers string
	for _, f := range s.proxy.Fronts() {
		servers += "server " + f.Address + "; "
	}
	s.must(os.WriteFile(filepath.Join(dir, "conf"), fmt.Appendf(nil, `daemon off; master_process off; pid pid; events {}
http {
	log_format short '$status $request_uri';
	access_log access short;
	client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
	upstream nodes { %s}
	server { listen %s; location /fencepost/ { proxy_pass http://nodes/; } }
}`, servers, address), 0o600))
	nginx := exec.Command("nginx", "-p", dir, "-c", "conf", "-e", "errors")
	nginx.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s.must(nginx.Start())
	s.Cleanup(func() { nginx.Process.Kill(); nginx.Wait() })
	read := func(file string) string { text, _ := os.ReadFile(filepath.Join(dir, file)); return string(text) }
	poll.Eventually(s.TB, "nginx listens", func() bool { return read("pid") != "" })

	s.proxy.Inject(members, faultproxy.ErrorPage(http.StatusNotFound)) // so that the client stays with nginx
	a, name := s.connect(fields{"endpoints": "http://" + address + "/fencepost/"}), s.name("job")
	token := s.take(name)
	other := a.hold(s.name("other"), longTTL)
	waiters, tickets := s.lineUp(a, name)
	poll.Eventually(s.timed(), "the client, and not nginx, has ended each waiter's request", func() bool {
		return strings.Count(read("access"), "499 /fencepost/v1/leases/"+name+"/acquire") >= len(waiters)
	})
	s.servedInTurn(waiters, tickets, func() { s.release(name, token) })
	other.finish()
	if log := read("errors"); strings.Contains(log, "upstream timed out") {
		s.timed().Errorf("a request timed out:\n%s", log)
	}
}

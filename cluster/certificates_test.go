package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/certs"
	"fencepost/cluster/transport"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/testca"
)

// Known cases of certificates: expiry, rotation, clock skew. Files are real, time is
// not; Raft's connections are TLS over pipes.

// tlsSim is what the nodes of a sim have in the way of certificates.
type tlsSim struct {
	t    *testing.T
	dir  string
	ca   *testca.CA
	skew map[string]time.Duration // by which a node's clock is ahead

	mu        sync.Mutex // guards what follows
	listening map[string]*pipeListener
	opened    map[*timedConn]time.Time
	logs      map[string]*bytes.Buffer
}

// setUp gives each node of the sim TLS for Raft, with a certificate of this life.
func (c *tlsSim) setUp(s *sim, life time.Duration) {
	c.dir, c.ca, c.skew = c.t.TempDir(), testca.New(c.t), map[string]time.Duration{}
	c.listening, c.opened, c.logs = map[string]*pipeListener{}, map[*timedConn]time.Time{}, map[string]*bytes.Buffer{}
	c.ca.Write(c.dir)
	for i := range 3 {
		c.issue(fmt.Sprintf("n%d", i+1), life)
	}
	s.change = func(cfg *Config) {
		cfg.Logger = c.logger(cfg.Name)
		cfg.RaftTLS = c.open("raft", cfg.Name)
	}
	s.wire = c.wire
}

// issue gives a node a certificate that is valid from now, as its clock has it.
func (c *tlsSim) issue(name string, life time.Duration) {
	now := time.Now().Add(c.skew[name])
	c.ca.Issue(c.dir, name, now, now.Add(life), name)
}

func (c *tlsSim) open(use, name string) *certs.Source {
	c.t.Helper()
	ca, skew := filepath.Join(c.dir, "ca.crt"), c.skew[name]
	s, err := certs.Open(
		certs.Files{Cert: filepath.Join(c.dir, name+".crt"), Key: filepath.Join(c.dir, name+".key"), CA: ca, ClientCA: ca},
		certs.Options{Use: use, Host: name, Logger: c.logger(name), Now: func() time.Time { return time.Now().Add(skew) }})
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (c *tlsSim) logger(name string) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Output: tlsLog{c, name}, Level: hclog.Info})
}

type tlsLog struct {
	c    *tlsSim
	name string
}

func (l tlsLog) Write(p []byte) (int, error) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	if l.c.logs[l.name] == nil {
		l.c.logs[l.name] = new(bytes.Buffer)
	}
	return l.c.logs[l.name].Write(p)
}

// told is what a node's log has.
func (c *tlsSim) told(name string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.logs[name] == nil {
		return ""
	}
	return c.logs[name].String()
}

// pipeListener is where others reach a node, by pipes.
type pipeListener struct {
	arrives chan net.Conn
	closed  chan struct{}
	once    sync.Once
	name    string
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.arrives:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: l.name} }

// bufferedPipe is a net.Pipe that takes a write before the other end reads, as a socket does.
// Without that, an end that closes its TLS session and an end that sends a request block each other.
func bufferedPipe() (net.Conn, net.Conn) {
	here, relayHere := net.Pipe()
	there, relayThere := net.Pipe()
	relay := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go relay(relayHere, relayThere)
	go relay(relayThere, relayHere)
	return here, there
}

func (c *tlsSim) dial(address string, timeout time.Duration) (net.Conn, error) {
	c.mu.Lock()
	l := c.listening[address]
	c.mu.Unlock()
	if l == nil {
		return nil, fmt.Errorf("nobody listens at %s", address)
	}
	here, there := bufferedPipe()
	select {
	case l.arrives <- there:
		conn := &timedConn{Conn: here, c: c}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.opened[conn] = time.Now()
		return conn, nil
	case <-l.closed:
		here.Close()
		return nil, fmt.Errorf("nobody listens at %s any more", address)
	case <-time.After(timeout):
		here.Close()
		return nil, context.DeadlineExceeded
	}
}

// wire makes the transport that a node has outside tests, but for the sockets.
func (c *tlsSim) wire(cfg Config) simTransport {
	l := &pipeListener{arrives: make(chan net.Conn), closed: make(chan struct{}), name: cfg.Name}
	c.mu.Lock()
	c.listening[cfg.RaftAddr] = l
	c.mu.Unlock()
	return &closing{transport.OpenOn(l, l.Addr(), c.dial, transport.Options{ClusterID: "c1", TLS: cfg.RaftTLS, Timeout: cfg.RPC, Log: cfg.Logger})}
}

// closing also ends the connections that a process would take with it.
type closing struct{ *transport.Connections }

func (c *closing) Close() error {
	c.CloseStreams()
	return c.Connections.Close()
}

// timedConn is a connection that is open, and since when.
type timedConn struct {
	net.Conn
	c *tlsSim
}

func (t *timedConn) Close() error {
	t.c.mu.Lock()
	delete(t.c.opened, t)
	t.c.mu.Unlock()
	return t.Conn.Close()
}

// ages says for how long each connection has been open.
func (c *tlsSim) ages() (list []time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, since := range c.opened {
		list = append(list, time.Since(since))
	}
	return list
}

// keep renews a lease each second at whoever leads until it is stopped, and fails the
// test if a renewal is refused; renewed counts the others.
func (s *sim) keep(name string, token uint64) (stop func() (renewed int)) {
	done, ended := make(chan struct{}), make(chan int, 1)
	go func() {
		renewed := 0
		defer func() { ended <- renewed }()
		for {
			select {
			case <-done:
				return
			case <-s.t.Context().Done(): // the test has failed before it stopped this
				return
			case <-time.After(time.Second):
			}
			for _, n := range s.nodes {
				if n.now.Load().lead.clockReading.Load() == nil {
					continue
				}
				if o, err := n.renew(name, token); err == nil && o.Code != fsmpb.Code_CODE_OK {
					s.t.Errorf("a renewal was refused: %v", o)
					return
				} else if err == nil {
					renewed++
				}
			}
		}
	}()
	return func() int { close(done); return <-ended }
}

// Certificates that live for 90 s are replaced after 60 s, again and again: no lease is
// lost, nobody restarts, and no connection outlives its certificate.
func TestP7_RotationLosesNoLease(t *testing.T) {
	if testing.Short() {
		t.Skip("takes about ten seconds")
	}
	c := &tlsSim{t: t}
	inSimOn(t, func(s *sim) { c.setUp(s, 90*time.Second) }, func(t *testing.T, s *sim) {
		l := s.leader()
		held := l.mustAcquire("held", 5*time.Second)
		stop := s.keep("held", held.Token)
		term := l.Status().Term
		for range 5 {
			for range 60 {
				time.Sleep(time.Second)
				for _, age := range c.ages() {
					if age > 92*time.Second { // they are checked once a second
						t.Fatalf("a connection is open for %s, and certificates live for 90s", age)
					}
				}
			}
			for _, n := range s.nodes {
				c.issue(n.cfg.Name, 90*time.Second)
				time.Sleep(100 * time.Millisecond) // one after the other, as people do it
			}
		}
		time.Sleep(35 * time.Second) // the certificates before these have run out
		if renewed := stop(); renewed < 300 {
			t.Errorf("%d renewals in 335 s", renewed)
		}
		last := s.leader()
		if o, err := last.renew("held", held.Token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("after five rotations: %v %v", o, err)
		}
		if now := last.Status().Term; now != term {
			t.Logf("there was an election, in term %d", now)
		}
		if open := len(c.ages()); open < 2 {
			t.Errorf("%d connections are open", open)
		}
		for _, n := range s.nodes {
			if left := gauge(t, n.Node, "fencepost_certificate_expires_seconds"); left < 10 || left > 60 {
				t.Errorf("%s: the metric says %.0f s", n.cfg.Name, left)
			}
			if got := strings.Count(c.told(n.cfg.Name), "were read anew"); got != 5 {
				t.Errorf("%s: files were read anew %d times", n.cfg.Name, got)
			}
		}
		s.sameEverywhere()
	})
}

// The leader's certificate runs out while the followers' are good: it hands over before,
// stays out of office, and takes part again once its files are replaced.
func TestP8_ALeaderWhoseCertificateRunsOutGivesWay(t *testing.T) {
	c := &tlsSim{t: t}
	inSimOn(t, func(s *sim) { c.setUp(s, 24*time.Hour) }, func(t *testing.T, s *sim) {
		old := s.leader()
		held := old.mustAcquire("held", 5*time.Second)
		stop := s.keep("held", held.Token)
		c.issue(old.cfg.Name, 90*time.Second)
		time.Sleep(3 * time.Second)
		if s.leader() != old {
			t.Fatal("a fresh certificate is no reason to give way")
		}
		for _, n := range s.followers(old) { // their idle connections have seen its former certificate, which stays valid
			n.wired.(interface{ CloseStreams() }).CloseStreams()
		}
		time.Sleep(70 * time.Second)
		if s.leader() != old {
			t.Fatal("the leader changed before its certificate was near its end")
		}
		time.Sleep(10 * time.Second)
		next := s.leader(old)
		if old.Status().IsLeader {
			t.Error("the leader stays, though its certificate runs out")
		}
		if told := c.told(old.cfg.Name); !strings.Contains(told, "gives leadership away") {
			t.Errorf("its log does not say that it gives way: %s", told)
		}
		for range sized(25, 120) {
			time.Sleep(time.Second)
			if old.lead.ready.term() != 0 {
				t.Fatal("a node whose certificate has run out leads")
			}
		}
		if err := old.Ready(); err == nil || !strings.Contains(err.Error(), "run out") {
			t.Errorf("it is ready: %v", err)
		}
		if o, err := next.put("k", held.Token, "v"); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("without it: %v %v", o, err)
		}
		if told := c.told(next.cfg.Name); !strings.Contains(told, "check=expired") || !strings.Contains(told, "CN="+old.cfg.Name) {
			t.Errorf("the next leader does not say what it refuses: %s", told)
		}
		c.issue(old.cfg.Name, 24*time.Hour)
		s.sameEverywhere()
		time.Sleep(5 * time.Second)
		if err := old.Ready(); err != nil {
			t.Errorf("with a new certificate: %v", err)
		}
		if renewed := stop(); renewed < sized(95, 180) {
			t.Errorf("%d renewals", renewed)
		}
	})
}

// The same for the certificate of its API, though Raft reaches it.
func TestALeaderWhoseAPICertificateRunsOutGivesWay(t *testing.T) {
	c := &tlsSim{t: t}
	inSimOn(t, func(s *sim) {
		c.setUp(s, 24*time.Hour)
		s.wire = nil
		s.change = func(cfg *Config) { cfg.HTTPTLS, cfg.Logger = c.open("http", cfg.Name), c.logger(cfg.Name) }
	}, func(t *testing.T, s *sim) {
		old := s.leader()
		held := old.mustAcquire("held", time.Hour)
		c.issue(old.cfg.Name, 90*time.Second)
		time.Sleep(83 * time.Second)
		next := s.leader(old)
		if !strings.HasPrefix(next.Status().LeaderURL, "https://") {
			t.Errorf("the leader is at %s", next.Status().LeaderURL)
		}
		// The others are cut off, and it could lead only alone: it does not come back.
		time.Sleep(sized(30*time.Second, 10*time.Minute))
		if old.lead.ready.term() != 0 {
			t.Error("it leads again, without a certificate")
		}
		if l, _, err := s.leader(old).lease("held"); err != nil || !l.HasHolders() || l.LastToken != held.Token {
			t.Errorf("the lease: %+v %v", l, err)
		}
		c.issue(old.cfg.Name, 24*time.Hour)
		time.Sleep(5 * time.Second)
		if _, err := s.leader(old).Transfer(t.Context(), old.cfg.Name); err != nil {
			t.Errorf("with a new one it may lead: %v", err)
		}
	})
}

// Nobody's certificate is valid any more: nothing works, nothing is lost, the logs say
// why, and new files are enough to go on.
func TestNobodysCertificateIsValid(t *testing.T) {
	if testing.Short() {
		t.Skip("long: simulates minutes of failing handshakes")
	}
	c := &tlsSim{t: t}
	inSimOn(t, func(s *sim) { c.setUp(s, 2*time.Minute) }, func(t *testing.T, s *sim) {
		held := s.leader().mustAcquire("held", time.Hour)
		time.Sleep(4 * time.Minute)
		for _, n := range s.nodes {
			if n.lead.ready.term() != 0 {
				t.Errorf("%s leads", n.cfg.Name)
			}
			if told := c.told(n.cfg.Name); !strings.Contains(told, "the certificate has run out") || !strings.Contains(told, "check=expired") {
				t.Errorf("%s does not say why nothing works: %s", n.cfg.Name, told)
			}
			c.issue(n.cfg.Name, time.Hour)
		}
		if l, _, err := s.leader().lease("held"); err != nil || l == nil || l.LastToken != held.Token {
			t.Fatalf("the lease: %+v %v", l, err)
		}
		s.sameEverywhere()
	})
}

// A node's clock is two hours ahead. Where certificates live for an hour it takes
// everybody's for expired, and one that it issued itself is not yet valid for the others.
// Each log says so with both times, and the others go on.
func TestAClockTwoHoursAhead(t *testing.T) {
	if testing.Short() {
		t.Skip("long: hundreds of TLS handshakes fail")
	}
	c := &tlsSim{t: t}
	inSimOn(t, func(s *sim) { c.setUp(s, time.Hour) }, func(t *testing.T, s *sim) {
		l := s.leader()
		held := l.mustAcquire("held", 5*time.Second)
		stop := s.keep("held", held.Token)
		var ahead *simNode
		for _, n := range s.nodes {
			if n != l {
				ahead = n
			}
		}
		name := ahead.cfg.Name
		reboot := func() {
			ahead.stop()
			ahead.restart()
			time.Sleep(time.Minute)
			if now := s.leader(); now != l {
				t.Errorf("%s leads instead of %s", now.cfg.Name, l.cfg.Name)
			}
		}
		c.skew[name] = 2 * time.Hour
		reboot() // with the certificate that it had
		if told := c.told(name); !strings.Contains(told, "check=expired") || !strings.Contains(told, time.Now().UTC().Add(2*time.Hour).Format("2006-01-02T15:")) {
			t.Errorf("its log: %s", told)
		}
		c.issue(name, time.Hour)
		reboot() // with one that begins in two hours
		if told := c.told(l.cfg.Name); !strings.Contains(told, `check="not yet valid"`) ||
			!strings.Contains(told, "valid from "+time.Now().UTC().Add(2*time.Hour-2*time.Minute).Format("2006-01-02T15:")) {
			t.Errorf("the leader's log: %s", told)
		}
		if renewed := stop(); renewed < 100 {
			t.Errorf("%d renewals", renewed)
		}
		c.skew[name] = 0
		c.issue(name, time.Hour)
		reboot()
		s.sameEverywhere()
	})
}

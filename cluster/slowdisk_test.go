package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/gate"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/memraft"
)

// handOverBound is how long a leader with a very slow disk may go on leading.
const handOverBound = 16 * time.Second

// lockPatience is how long `fencepost lock` with its default TTL of 10 s waits for a renewal
// before it stops its job: from a third of the TTL until seven tenths.
const lockPatience = 3600 * time.Millisecond

// heartbeatsAsOverTCP lets nodes answer heartbeats while they wait for their disks.
func heartbeatsAsOverTCP(s *sim) {
	s.wire = func(cfg Config) simTransport {
		i := slices.IndexFunc(s.servers, func(server datadir.Server) bool { return server.Addr == cfg.Name })
		return memraft.New(s.nodes[i].trans)
	}
}

// slow makes each flush of the nodes take so long.
func slow(flush time.Duration, nodes ...*simNode) {
	for _, n := range nodes {
		n.store.each.Store(int64(flush))
	}
}

// every starts work at a fixed rate, without waiting for earlier calls. stop waits for all.
func (s *sim) every(period time.Duration, work func(round int)) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for round := 0; ctx.Err() == nil; round++ {
			wg.Go(func() { work(round) })
			time.Sleep(period)
		}
	})
	return func() { cancel(); wg.Wait() }
}

// anyLeader is a node that Raft calls the leader, or nil.
func (s *sim) anyLeader() *simNode {
	for _, n := range s.nodes {
		if n.Status().IsLeader {
			return n
		}
	}
	return nil
}

// acquireSteadily takes four new leases a second, and lets them expire.
func (s *sim) acquireSteadily() (stop func()) {
	return s.every(250*time.Millisecond, func(round int) {
		if l := s.anyLeader(); l != nil {
			_, _ = l.acquire(fmt.Sprint("load/", round), time.Second, "")
		}
	})
}

// renewWithin renews a lease at whichever node leads, and fails the test if that takes too long.
func (s *sim) renewWithin(bound time.Duration, name string, token uint64) {
	for began := time.Now(); time.Since(began) <= bound; time.Sleep(50 * time.Millisecond) {
		l := s.anyLeader()
		if l == nil {
			continue
		}
		o, err := l.renew(name, token)
		if err == nil && o.Code != fsmpb.Code_CODE_OK {
			s.t.Errorf("a renewal was refused: %v", o)
		}
		if err == nil && time.Since(began) <= bound {
			return
		}
	}
	s.t.Errorf("a renewal took longer than %s", bound)
}

func (s *sim) wantSameLeader(l *simNode, during time.Duration) {
	s.t.Helper()
	term := l.Status().Term
	time.Sleep(during)
	if now := l.Status(); !now.IsLeader || now.Term != term {
		s.t.Errorf("%s led in term %d; %s later it is in term %d, and leads: %v", l.cfg.Name, term, during, now.Term, now.IsLeader)
	}
}

var slowFlushes = []time.Duration{100 * time.Millisecond, 600 * time.Millisecond, 2 * time.Second, 4900 * time.Millisecond}

func TestP7_ASlowLeaderCostsNoLease(t *testing.T) {
	for _, flush := range slowFlushes {
		t.Run(flush.String(), func(t *testing.T) {
			inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
				l := s.leader()
				token := l.mustAcquire("job", 10*time.Second).Token
				defer s.acquireSteadily()()
				defer s.every(300*time.Millisecond, func(int) { s.renewWithin(time.Second, "job", token) })()
				slow(flush, l)
				if flush >= 500*time.Millisecond { // from which a leader hands over
					time.Sleep(handOverBound)
					l = s.leader(l)
				}
				s.wantSameLeader(l, 30*time.Second)
			})
		})
	}
}

// A leader can't leave such an entry to its followers' disks.
func TestP7_MembersChangeBesideASlowDiskAndCostNoLease(t *testing.T) {
	for _, flush := range []time.Duration{400 * time.Millisecond, 2 * time.Second} {
		inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
			token := s.leader().mustAcquire("job", 10*time.Second).Token
			defer s.every(300*time.Millisecond, func(int) { s.renewWithin(lockPatience/2, "job", token) })()
			slow(flush, s.leader())
			time.Sleep(handOverBound)
			if err := s.leader().life.Member().Raft.AddNonvoter("id9", "n9", 0, 0).Error(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestASlowLeaderReportsThatItsTransferHasWorked(t *testing.T) {
	inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
		l := s.leader()
		slow(time.Second, l)
		l.mustAcquire("job", time.Minute)
		time.Sleep(2 * time.Second)
		if _, err := l.Transfer(t.Context(), s.followers(l)[0].cfg.Name); err != nil {
			t.Error(err)
		}
	})
}

// No other leader would do better, so leadership stays. It also stays when the disks recover.
func TestLeadershipStaysUnlessAMajorityIsMuchFaster(t *testing.T) {
	for name, factors := range map[string][3]float64{ // of the leader's flush, and its followers'
		"all are slow":            {1, 1, 1},
		"all are slow, unequally": {1, 0.4, 0.3},
		"a follower":              {0, 1, 0},
		"both followers":          {0, 1, 1},
		"leader and follower":     {1, 1, 0},
	} {
		for _, flush := range sized(slowFlushes[2:3], slowFlushes) {
			t.Run(fmt.Sprint(name, ", ", flush), func(t *testing.T) {
				inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
					l := s.leader()
					defer s.acquireSteadily()()
					for i, n := range append([]*simNode{l}, s.followers(l)...) {
						slow(time.Duration(factors[i]*float64(flush)), n)
					}
					s.wantSameLeader(l, 40*time.Second)
					s.slowDown(0)
					s.wantSameLeader(l, 10*time.Second)
				})
			})
		}
	}
}

func TestOverloadCausesNoHandOver(t *testing.T) {
	inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
		l := s.leader()
		s.slowDown(100 * time.Millisecond)
		var full atomic.Bool
		defer crowd(2*gate.Slots, func(client, _ int) {
			_, _ = l.acquire(fmt.Sprint("n", client), time.Second, "")
			if l.proposer.atRaft.Load() > gate.Slots/2 {
				full.Store(true)
			}
		})()
		s.wantSameLeader(l, 12*time.Second)
		if !full.Load() {
			t.Error("Raft was never busy: this was no overload")
		}
	})
}

func TestStallsOfTheLeadersDiskCauseNoHandOver(t *testing.T) {
	inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("job", 10*time.Second).Token
		defer s.every(time.Second, func(int) { s.renewWithin(time.Second, "job", token) })()
		for range 3 {
			resume := l.store.stall()
			s.wantSameLeader(l, 4500*time.Millisecond)
			resume()
			s.wantSameLeader(l, 3*time.Second)
		}
	})
}

// With a follower down, the leader's slow disk is part of every majority. A renewal then waits for
// the flush in progress and for its own, however much else is proposed.
func TestP7_ARenewalTakesTwoFlushes(t *testing.T) {
	const flush = 1500 * time.Millisecond
	inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("job", 10*time.Second).Token
		s.followers(l)[0].crash()
		slow(flush, l)
		defer s.acquireSteadily()()
		defer s.every(310*time.Millisecond, func(int) { s.renewWithin(lockPatience, "job", token) })()
		s.wantSameLeader(l, 40*time.Second)
	})
}

func TestP7_AShortLeaseLastsWhileAllDisksAreSlow(t *testing.T) {
	const ttl, pause = 3500 * time.Millisecond, 250 * time.Millisecond
	for _, flush := range []time.Duration{time.Second, 1500 * time.Millisecond, 4 * time.Second} {
		t.Run(flush.String(), func(t *testing.T) {
			inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
				l := s.leader()
				steady, patient := l.mustAcquire("steady", ttl).Token, l.mustAcquire("patient", max(ttl, 2*flush+2*pause)).Token
				s.slowDown(flush)
				defer s.acquireSteadily()()
				defer s.every(pause, func(int) { s.renewWithin(time.Minute, "steady", steady) })()
				// The other holder waits for each answer before it renews again.
				for began := time.Now(); time.Since(began) < 40*time.Second && !t.Failed(); time.Sleep(pause) {
					s.renewWithin(time.Minute, "patient", patient)
				}
			})
		})
	}
}

// A dead holder's lease ends in time beside renewals that wait for slow disks.
func TestP8_SlowDisksDoNotHoldTheClock(t *testing.T) {
	const ttl, flush = 10 * time.Second, time.Second
	inSimOn(t, heartbeatsAsOverTCP, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("live", ttl).Token
		l.mustAcquire("dead", ttl)
		s.slowDown(flush)
		defer s.every(250*time.Millisecond, func(int) { s.renewWithin(time.Minute, "live", token) })()
		l.untilFree("dead", ttl+3*flush)
	})
}

// lockedBuffer is a log that a test reads while a node writes it.
type lockedBuffer struct {
	mu  sync.Mutex // guards buf
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.buf.String(), text)
}

func TestTheStatusAndTheLogNameASlowDisk(t *testing.T) {
	log := &lockedBuffer{}
	setUp := func(s *sim) {
		heartbeatsAsOverTCP(s)
		s.change = func(c *Config) { c.Logger = hclog.New(&hclog.LoggerOptions{Name: c.Name, Output: log}) }
	}
	inSimOn(t, setUp, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustAcquire("job", time.Hour)
		f := s.followers(l)[0]
		slow(500*time.Millisecond, f)
		time.Sleep(20 * time.Second)
		members, err := l.Members(t.Context())
		if err != nil || len(members) != len(s.nodes) {
			t.Fatal(members, err)
		}
		for _, m := range members {
			if named := strings.Contains(m.Problem, "a flush takes 500ms"); named != (m.ID == f.id) || m.Unfit {
				t.Errorf("%s has the slow disk, and the status has %+v", f.cfg.Name, m)
			}
		}
		slow(0, f)
		time.Sleep(5 * time.Second)
		for _, line := range []string{"disk is slow", f.cfg.Name + ": this node's disk is slow", f.cfg.Name + ": this node's disk is no longer slow"} {
			if got := log.count(line); got != 1 {
				t.Errorf("the logs have %q %d times, want once", line, got)
			}
		}
	})
}

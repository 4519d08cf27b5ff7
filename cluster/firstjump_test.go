package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

var (
	today      = time.Date(2027, 1, 9, 12, 0, 0, 0, time.UTC)
	unsetClock = time.Unix(0, 0)
)

// tokenAt is the index that a wall clock stands for.
func tokenAt(at time.Time) uint64 { return uint64(at.Unix()-fsm.JumpEpochUnix) << 22 }

// inNewCluster runs a test from the moment at which three empty nodes boot with these wall clocks, as servers do.
func inNewCluster(t *testing.T, clocks [3]time.Time, run func(t *testing.T, s *sim, log *lockedBuffer)) {
	log := &lockedBuffer{}
	inBootingSim(t, func(s *sim) {
		s.change = func(c *Config) {
			c.SmallTokens = false
			c.Peers = []string{"http://n1:80", "http://n2:80", "http://n3:80"}
			c.Logger = hclog.New(&hclog.LoggerOptions{Name: c.Name, Output: log})
		}
	}, func(t *testing.T, s *sim) {
		for i, n := range s.nodes {
			n.setWallClock(clocks[i])
		}
		run(t, s, log)
	})
}

// askAlways sends every kind of request to every node, each millisecond.
func (s *sim) askAlways() (stop func()) {
	return s.every(time.Millisecond, func(round int) {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		n := s.nodes[round%3].now.Load()
		request := &fsmpb.Request{Key: fmt.Sprint("key", round), Path: "any", Digest: []byte("any")}
		switch round / 3 % 5 {
		case 0:
			_, _ = n.Acquire(ctx, time.Now(), &fsmpb.Acquire{Name: fmt.Sprint("job", round), Holder: "h", TtlMs: 60_000}, AcquireOptions{})
		case 1:
			_, _ = n.Release(ctx, time.Now(), &fsmpb.Release{Name: "job", Token: 1})
		case 2:
			_, _ = n.Cancel(ctx, time.Now(), &fsmpb.Cancel{Name: "job", Request: request})
		case 3:
			_, _ = n.RecordBackup(ctx, time.Now(), &fsmpb.BackupSaved{})
		case 4:
			put := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: "k"}
			_, _ = n.Write(ctx, time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: 1}}, Ops: []*fsmpb.WriteOp{put}})
		}
	})
}

// steps spells the commands in a node's log: b and c for the begin and the commit of a restore, and . for any other.
func (n *simNode) steps() (steps string) {
	last, _ := n.store.LastIndex()
	for i := uint64(1); i <= last; i++ {
		switch c := n.command(i); {
		case c.GetRestoreBegin() != nil:
			steps += "b"
		case c.GetRestoreCommit() != nil:
			steps += "c"
		case c != nil:
			steps += "."
		}
	}
	return steps
}

// wantOneJumpFirst checks that the log begins with one jump, which may have been begun several times.
func (n *simNode) wantOneJumpFirst() {
	n.s.t.Helper()
	if token := n.mustAcquire("last", time.Minute).Token; token < tokenAt(today) || token > tokenAt(today.Add(time.Hour)) {
		n.s.t.Errorf("got token %d, want about %d", token, tokenAt(today))
	}
	if steps := n.steps(); !strings.HasPrefix(steps, "b") || strings.TrimRight(strings.TrimLeft(steps, "b"), ".") != "c" {
		n.s.t.Errorf("the log has the commands %.40s", steps)
	}
}

// The leader is killed at every moment from its election until it serves, while clients ask all nodes.
func TestP1_ANewClusterJumpsBeforeItServesWheneverItsLeaderDies(t *testing.T) {
	const flush = 10 * time.Millisecond
	inherited := map[string]bool{} // the commands that the followers had when the leader was killed
	for delay := time.Duration(0); delay <= 14*flush; delay += flush / 2 {
		inNewCluster(t, [3]time.Time{today, today, today}, func(t *testing.T, s *sim, _ *lockedBuffer) {
			s.slowDown(flush)
			stop := s.askAlways()
			for range 10_000 {
				if s.anyLeader() != nil {
					break
				}
				time.Sleep(time.Millisecond)
			}
			first := s.anyLeader()
			time.Sleep(delay)
			first.crash()
			steps := s.followers(first)[0].steps()
			inherited[steps[:min(3, len(steps))]] = true
			l := s.leader(first)
			stop()
			first.restart()
			l.wantOneJumpFirst()
			s.sameEverywhere()
		})
	}
	for _, steps := range []string{"", "b", "bc", "bc."} {
		if !inherited[steps] {
			t.Errorf("no leader was killed after the commands %q, but only after %v", steps, inherited)
		}
	}
}

func TestP1_AClusterThatHasJumpedDoesNotJumpAgain(t *testing.T) {
	inNewCluster(t, [3]time.Time{today, today, today}, func(t *testing.T, s *sim, _ *lockedBuffer) {
		first := s.leader()
		first.crash()
		s.leader(first).wantOneJumpFirst()
	})
}

// That is an upgrade from a version whose clusters begin with small tokens. Such a cluster needs no wall clock.
func TestP1_AClusterThatHasGrantedALeaseNeverJumps(t *testing.T) {
	for name, clock := range map[string]time.Time{"a good clock": today, "no clock": unsetClock} {
		for _, ttl := range []time.Duration{time.Second, time.Hour} {
			t.Run(fmt.Sprint(name, " and a TTL of ", ttl), func(t *testing.T) {
				inSim(t, func(t *testing.T, s *sim) {
					token := s.leader().mustAcquire("job", ttl).Token
					time.Sleep(11 * time.Minute) // the state forgets a lease that has expired
					log := &lockedBuffer{}
					s.change = func(c *Config) {
						c.SmallTokens = false
						c.Logger = hclog.New(&hclog.LoggerOptions{Output: log})
					}
					for _, n := range s.nodes {
						n.crash()
						n.setWallClock(clock)
					}
					for _, n := range s.nodes {
						n.restart()
					}
					l := s.leader()
					if o, err := l.renew("job", token); err != nil || (o.Code == fsmpb.Code_CODE_OK) != (ttl == time.Hour) {
						t.Errorf("the renewal got %v, %v", o, err)
					}
					if next := l.mustAcquire("next", time.Minute).Token; next > 10_000 {
						t.Errorf("token %d follows token %d", next, token)
					}
					if log.count("its clock shows") > 0 {
						t.Error("a node complains about a clock that it does not need")
					}
				})
			})
		}
	}
}

func TestP1_ANewClusterWaitsForAGoodClock(t *testing.T) {
	for _, clock := range []time.Time{unsetClock, today.AddDate(-2, 0, 0), today.AddDate(30, 0, 0), today.AddDate(70, 0, 0)} {
		t.Run(clock.UTC().Format(time.DateOnly), func(t *testing.T) {
			inNewCluster(t, [3]time.Time{clock, clock, clock}, func(t *testing.T, s *sim, log *lockedBuffer) {
				time.Sleep(5 * time.Second)
				l := s.anyLeader()
				entries := l.life.Member().Raft.LastIndex()
				time.Sleep(time.Minute)
				if now := l.life.Member().Raft.LastIndex(); now != entries || l.steps() != "" {
					t.Errorf("the log has grown from %d to %d entries, with the commands %q", entries, now, l.steps())
				}
				if o, err := l.acquire("job", time.Minute, ""); !errors.Is(err, ErrNoLeader) {
					t.Errorf("an acquire got %v, %v", o, err)
				}
				want := "its clock shows " + clock.UTC().Format(time.DateOnly)
				members, _ := l.Members(t.Context())
				for i, n := range s.nodes {
					if err := n.Ready(); !strings.Contains(fmt.Sprint(err), want) {
						t.Errorf("%s is not ready because of %v", n.cfg.Name, err)
					}
					if log.count(n.cfg.Name+`: this node cannot lead a new cluster: problem="`+want) == 0 {
						t.Errorf("%s does not log its clock", n.cfg.Name)
					}
					if c := members[i].Condition; c == nil || !strings.Contains(strings.Join(c.Problems, ""), want) {
						t.Errorf("the status has %+v for %s", c, members[i].Name)
					}
				}
				if log.count("cannot commit") > 0 {
					t.Error("the leader blames its disk and the network")
				}

				l.setWallClock(today)
				time.Sleep(time.Second)
				l.wantOneJumpFirst()
				for _, n := range s.nodes {
					if problems := n.PeerStatus().Condition.Problems; len(problems) > 0 {
						t.Errorf("after the jump, %s reports %v", n.cfg.Name, problems)
					}
				}
			})
		})
	}
}

func TestP1_ANewClustersLeaderGivesWayToAGoodClock(t *testing.T) {
	for follower := range 2 {
		inNewCluster(t, [3]time.Time{unsetClock, unsetClock, unsetClock}, func(t *testing.T, s *sim, _ *lockedBuffer) {
			time.Sleep(5 * time.Second)
			good := s.followers(s.anyLeader())[follower]
			good.setWallClock(today)
			if l := s.leader(); l != good {
				t.Fatalf("%s leads, and not %s", l.cfg.Name, good.cfg.Name)
			}
			good.wantOneJumpFirst()
		})
	}
}

// A leader begins the jump, and stalls. A leader of an older version then grants a lease. The first one's commit must not end it.
func TestP1_ALateCommitOfTheFirstJumpEndsNoLease(t *testing.T) {
	var begin, commit *fsmpb.Command
	inNewCluster(t, [3]time.Time{today, today, today}, func(t *testing.T, s *sim, _ *lockedBuffer) {
		l := s.leader()
		var commands []*fsmpb.Command
		for i := range l.life.Member().Raft.LastIndex() {
			commands = append(commands, l.command(i+1))
		}
		commands = slices.DeleteFunc(commands, func(c *fsmpb.Command) bool { return c == nil })
		begin, commit = commands[0], commands[1]
	})
	acquire := &fsmpb.Command{Term: 7, NowMs: 1, Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: "job", Holder: "h", TtlMs: 1000}}}
	s := fsm.New()
	for i, c := range []*fsmpb.Command{begin, acquire, commit} {
		if _, _, err := s.Apply(uint64(i+1), 7, c); err != nil {
			t.Fatal(err)
		}
	}
	if s.RestoreFloor() != 0 || s.TimeLeftMS("job", 2) == 0 {
		t.Errorf("the index has jumped to %d, and the lease has %d ms left", s.RestoreFloor(), s.TimeLeftMS("job", 2))
	}
}

// The cluster was founded by a clock that was a year ahead.
func TestP1_ABackupFromAheadOfTheClockNeedsAbove(t *testing.T) {
	ahead := today.AddDate(1, 0, 0)
	var saved []byte
	var newest uint64
	inNewCluster(t, [3]time.Time{ahead, ahead, ahead}, func(t *testing.T, s *sim, _ *lockedBuffer) {
		l := s.leader()
		saved = l.backedUp()
		newest = l.mustAcquire("job", time.Minute).Token
	})
	for hour := range 2 {
		now := today.Add(time.Duration(hour) * time.Hour)
		inNewCluster(t, [3]time.Time{now, now, now}, func(t *testing.T, s *sim, _ *lockedBuffer) {
			l := s.leader()
			own := l.backedUp()
			_, err := l.restore(t.Context(), saved, RestoreOptions{})
			if !errors.Is(err, fsm.ErrIndexAhead) || strings.Count(l.steps(), "b") > 1 {
				t.Fatalf("got %v, and the commands %s", err, l.steps())
			}
			var above uint64
			_, advice, _ := strings.Cut(err.Error(), "--above ")
			if _, err := fmt.Sscanf(advice, "%d", &above); err != nil {
				t.Fatalf("the error names no number: %q", advice)
			}
			l.mustRestore(saved, RestoreOptions{Above: above})
			token := l.mustAcquire("job", time.Minute).Token
			if token <= newest {
				t.Errorf("got token %d after %d", token, newest)
			}
			newest = token + 50_000*3600 // as if this cluster were very busy for an hour
			// Now it is the cluster's own index that is ahead.
			if _, err := l.restore(t.Context(), own, RestoreOptions{}); !errors.Is(err, fsm.ErrIndexAhead) {
				t.Errorf("restoring a backup from before: %v", err)
			}
		})
	}
}

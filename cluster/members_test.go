package cluster

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/testtools"
)

// addressed is a node's record as it would be with these addresses.
func (n *simNode) addressed(raftAddr, httpAddr string) *fsmpb.Node {
	return &fsmpb.Node{Name: n.cfg.Name, Id: n.id, RaftAddr: raftAddr, HttpAddr: httpAddr, Voter: true, Understands: fsm.Understands}
}

// Anybody can send a join request with a member's name and id. False addresses in it change
// nothing, so there is a leader still, and another one after it.
func TestP9_FalseAddressesOfMembersAreRefused(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		before := l.Status().Index
		for _, n := range s.nodes {
			own := s.followers(n)[0]
			for what, false := range map[string]*fsmpb.Node{
				"Raft address":                   n.addressed("nowhere", n.cfg.HTTPAddr),
				"HTTP address":                   n.addressed(n.cfg.RaftAddr, "nowhere:80"),
				"Raft address and another's API": n.addressed("nowhere", own.cfg.HTTPAddr),
			} {
				if err := l.Join(t.Context(), false); !errors.Is(err, ErrUnproven) {
					t.Errorf("join of %s with a false %s: %v", n.id, what, err)
				}
				if err := l.Correct(t.Context(), false); !errors.Is(err, ErrUnproven) && !errors.Is(err, ErrNoLeader) {
					t.Errorf("correction of %s with a false %s: %v", n.id, what, err)
				}
			}
		}
		if l.Status().Index != before {
			t.Error("a refused join left an entry")
		}
		l.crash()
		s.leader(l).mustAcquire("db", time.Minute)
	})
}

// A member that advertises an address at which its Raft can't be reached keeps the one that
// works. With a true one it moves there.
func TestP9_AMemberMovesOnlyToWhereItAnswers(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		n := s.followers(l)[0]
		at := func() string {
			server, _ := l.life.Member().Server(n.id)
			return string(server.Address)
		}
		move := func(advertised string, change func(*Config)) error {
			n.stop()
			for i := range s.nodes {
				if s.nodes[i] == n {
					s.servers[i].Addr = advertised
					n.boot(s.servers[i], change)
				}
			}
			s.connectAll()
			return l.Join(t.Context(), n.cfg.ownRecord(n.identity.Get()))
		}
		name, was := n.cfg.Name, n.cfg.RaftAddr
		if err := move(was, func(c *Config) { c.AdvertiseRaft = "nowhere" }); !errors.Is(err, ErrUnproven) || at() != was {
			t.Errorf("a mistaken address: %v, and Raft has %s", err, at())
		}
		if err := move("moved", func(c *Config) { c.Name = name }); err != nil || at() != "moved" {
			t.Errorf("the move: %v, and Raft has %s", err, at())
		}
		for _, other := range s.followers(l) {
			if other != n {
				other.crash() // so that the one that moved is needed
			}
		}
		l.mustAcquire("db", time.Minute)
	})
}

// A name whose former identity is in the records, but not in Raft's
// configuration any more, can be taken: its leader died in the middle. So can
// the address of one that is in the configuration, was never recorded, and is
// not alive. What is alive is not to be had.
func TestJoinOfAWipedNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		record := func(name, id, addr string) *fsmpb.Node {
			return &fsmpb.Node{Name: name, Id: id, RaftAddr: addr, HttpAddr: "h:1", Voter: true, Understands: fsm.Understands}
		}
		joined := func(n *fsmpb.Node, gone string) {
			t.Helper()
			var err error
			for range 100 { // until heartbeats to its former self have failed
				if err = l.Join(t.Context(), n); err == nil {
					break
				}
				time.Sleep(100 * time.Millisecond)
			}
			if err != nil {
				t.Fatalf("%s cannot come back: %v", n.Id, err)
			}
			if _, ok := l.life.Member().Server(n.Id); !ok {
				t.Fatalf("%s is not in Raft's configuration", n.Id)
			}
			if _, ok := l.life.Member().Server(gone); ok {
				t.Fatalf("%s is still in Raft's configuration", gone)
			}
			for _, m := range l.machine.Members() {
				if m.Id == gone {
					t.Fatalf("%s is still on record", gone)
				}
			}
		}
		set := func(n *fsmpb.Node) {
			t.Helper()
			c := &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{Node: n, ClusterId: "c1"}}}
			if _, err := l.proposer.propose(t.Context(), time.Now(), c); err != nil {
				t.Fatal(err)
			}
		}
		set(record("n9", "ghost", "n9"))
		joined(record("n9", "id9", "n9"), "ghost")
		joined(record("other-name", "id10", "n9"), "id9")
		if err := awaitRaft(t.Context(), l.life.Member().Raft.AddNonvoter("unrecorded", "n11", 0, 0)); err != nil {
			t.Fatal(err)
		}
		joined(record("n11", "id11", "n11"), "unrecorded")

		synctest.Wait() // the last join has committed, but may not be applied yet
		before := l.life.Member().Raft.LastIndex()
		for _, n := range []*fsmpb.Node{record(l.cfg.Name, "id8", "n8"), record("n8", "id8", l.cfg.RaftAddr)} {
			if err := l.Join(t.Context(), n); err != ErrNameInUse {
				t.Errorf("join of %v: %v", n, err)
			}
		}
		synctest.Wait()
		if l.life.Member().Raft.LastIndex() != before {
			t.Error("a refused join left an entry")
		}
	})
}

// A leader that has just restarted has old records. By those, it would not find a wiped node's
// former self, and would keep that as a voter for good.
func TestAJoinWaitsUntilANewLeaderHasAppliedItsLog(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		record := func(id string) *fsmpb.Node {
			return &fsmpb.Node{Name: "n4", Id: id, RaftAddr: id, HttpAddr: "h:1", Understands: fsm.Understands}
		}
		if err := s.leader().Join(t.Context(), record("former")); err != nil {
			t.Fatal(err)
		}
		for _, n := range s.nodes {
			n.crash()
		}
		for _, n := range s.nodes {
			n.store.each.Store(int64(100 * time.Millisecond))
			n.restart()
		}
		var l *simNode
		for range 10_000 {
			if i := slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.Status().IsLeader }); i >= 0 {
				l = s.nodes[i]
				break
			}
			time.Sleep(time.Millisecond)
		}
		if l == nil || len(l.machine.Members()) > 0 {
			t.Fatal("no node has led before it had applied its log")
		}
		if err := l.Join(t.Context(), record("wiped")); err != nil {
			t.Fatal(err)
		}
		if _, member := l.life.Member().Server("former"); member {
			t.Error("the former self is still a member")
		}
	})
}

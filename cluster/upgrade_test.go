package cluster

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const next = fsm.Understands + 1

// nextVersion is a program that has a command more: its Cancel came with the next version.
func nextVersion() *schema {
	return &schema{newest: next, needs: func(c *fsmpb.Command) uint32 {
		if c.GetCancel() != nil {
			return next
		}
		return fsm.Needs(c)
	}}
}

func (n *simNode) record(t *testing.T, node *fsmpb.Node) {
	t.Helper()
	r, err := n.proposer.propose(t.Context(), time.Now(), &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{Node: node, ClusterId: "c1"}}})
	if err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
		t.Fatal(r.Outcome, err)
	}
}

func cancelOf(name string) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: &fsmpb.Cancel{Name: name, Request: &fsmpb.Request{Key: "k", Path: "p"}}}}
}

// A leader proposes a new command only when every member has announced that it
// understands it, whether it is recorded or only Raft knows of it; the rest goes on
// meanwhile. What was refused left no entry.
func TestP14_NewCommandsWaitForTheLastMember(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		for _, n := range s.nodes { // the programs are replaced; each announces itself later
			n.crash()
			n.schemaAtBoot = nextVersion()
			n.restart()
		}
		l := s.leader()
		synctest.Wait() // a registration at this instant would put the real version back into the leader's record
		upgraded := map[string]bool{}
		for i, server := range s.servers {
			before := l.Status().Index
			_, err := l.proposer.propose(t.Context(), time.Now(), cancelOf("db"))
			var older *NotUnderstoodError
			if !errors.As(err, &older) || upgraded[older.Member] || older.Understands != fsm.Understands || older.Need != next || !strings.Contains(err.Error(), "upgrade") {
				t.Fatalf("%d members upgraded: %v", i, err)
			}
			if l.life.Member().Raft.LastIndex() != before {
				t.Fatalf("%d members upgraded: it was refused and proposed", i)
			}
			l.mustAcquire("old/"+server.Addr, time.Hour)
			l.record(t, &fsmpb.Node{Name: server.Addr, Id: server.ID, RaftAddr: server.Addr, HttpAddr: server.Addr + ":80", Voter: true, Understands: next})
			upgraded[server.Addr] = true
		}
		if _, err := l.proposer.propose(t.Context(), time.Now(), cancelOf("db")); err != nil {
			t.Fatalf("all members upgraded: %v", err)
		}
		// One whose record is gone and that Raft still counts may be of any version.
		last := s.servers[2]
		if _, err := l.proposer.propose(t.Context(), time.Now(), &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: last.Addr, Id: last.ID}}}); err != nil {
			t.Fatal(err)
		}
		var older *NotUnderstoodError
		if _, err := l.proposer.propose(t.Context(), time.Now(), cancelOf("db")); !errors.As(err, &older) || older.Member != last.ID {
			t.Fatalf("a member without a record: %v", err)
		}
		s.sameEverywhere()
	})
}

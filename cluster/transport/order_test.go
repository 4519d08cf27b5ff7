package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// overlapping returns an append of term 2 that was sent while another was in flight.
func overlapping(prev uint64, entryTerms ...uint64) *raft.AppendEntriesRequest {
	q := appendOf(2, prev, 2, entryTerms...)
	q.Addr = append(q.Addr, " overlap"...)
	return q
}

// withFollower has a node in term 2, with the log up to 2.
func withFollower(t *testing.T, test func(*testing.T, *scriptedNode)) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		n.wantSuccess(n.send(appendOf(2, 1, 1, 2)))
		test(t, n)
	})
}

// hold sends an append that has to wait.
func (n *scriptedNode) hold(q *raft.AppendEntriesRequest) <-chan raft.RPCResponse {
	n.t.Helper()
	answers := n.send(q)
	if len(answers) > 0 {
		n.t.Fatalf("the append after %d has not waited: %+v", q.PrevLogEntry, (<-answers).Response)
	}
	return answers
}

func TestAppendsSucceedInEveryOrderOfArrival(t *testing.T) {
	for _, order := range [][]uint64{{2, 3, 4}, {2, 4, 3}, {3, 2, 4}, {3, 4, 2}, {4, 2, 3}, {4, 3, 2}, {4, 4, 2, 2, 3}} {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			n.log.flush.Store(int64(time.Millisecond))
			answers := []<-chan raft.RPCResponse{n.hold(overlapping(5))}
			for _, prev := range order {
				answers = append(answers, n.send(overlapping(prev, 2)))
			}
			time.Sleep(3 * time.Millisecond)
			for _, answer := range answers {
				n.wantSuccess(answer)
			}
		})
	}
}

func TestAReleasedLeaderStillOverlapsItsRepeats(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		answer := n.answer(n.send(appendOf(2, 0, 0)))
		if string(noteOf(answer.RPCHeader)) != "overlap" || !ordersAppends(answer) {
			t.Errorf("the heartbeat's answer has the address %q", answer.Addr)
		}
		n.wantSuccess(n.send(overlapping(2, 2, 2, 2)))
		n.wantSuccess(n.send(overlapping(2, 2, 2)))
		n.wantSuccess(n.send(appendOf(2, 2, 2, 2)))
		n.wantSuccess(n.send(overlapping(5, 2)))
	})
}

func TestHeldAppendsAreBounded(t *testing.T) {
	for name, exceed := range map[string]func(*scriptedNode){
		"in time": func(n *scriptedNode) {
			time.Sleep(maxHoldTime / 2)
			n.hold(overlapping(4, 2))
			time.Sleep(maxHoldTime / 2)
		},
		"in number": func(n *scriptedNode) {
			for range maxHeld - 1 {
				n.hold(overlapping(4, 2))
			}
			n.wantRefusal(n.send(overlapping(4, 2)))
		},
		"in bytes": func(n *scriptedNode) {
			large := overlapping(4, 2)
			large.Entries[0].Data = make([]byte, maxHeldBytes/2+1)
			n.hold(large)
			n.wantRefusal(n.send(large))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFollower(t, func(t *testing.T, n *scriptedNode) {
				first := n.hold(overlapping(3, 2))
				exceed(n)
				n.wantRefusal(first)

				n.wantSuccess(n.send(appendOf(2, 2, 2, 2))) // the leader begins anew
				early := n.hold(overlapping(4, 2))
				n.wantSuccess(n.send(appendOf(2, 3, 2, 2)))
				n.wantSuccess(early)
			})
		})
	}
}

func TestAHeldAppendDelaysNoOtherMessage(t *testing.T) {
	newer := overlapping(9)
	newer.Term = 3
	for name, message := range map[string]any{
		"a heartbeat":             appendOf(2, 0, 0),
		"a single append":         appendOf(2, 9, 2),
		"a vote request":          &raft.RequestVoteRequest{RPCHeader: headerOf("n3"), Term: 3},
		"a newer leader's append": newer,
		"a snapshot":              snapshotOf(2, 9, 2),
	} {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			n.hold(overlapping(3, 2))
			if len(n.send(message)) == 0 {
				t.Errorf("%s has to wait", name)
			}
		})
	}
}

func TestAVoteRequestOvertakesAHeldAppendThatIsDue(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.log.flush.Store(int64(time.Millisecond))
		n.hold(overlapping(4, 2))
		n.send(overlapping(2, 2))
		n.send(overlapping(3, 2))
		began := time.Now()
		<-n.send(&raft.RequestVoteRequest{RPCHeader: headerOf("n3"), Term: 3})
		if took := time.Since(began); took > 2*time.Millisecond {
			t.Errorf("it has waited for %d flushes", took.Milliseconds())
		}
	})
}

func TestP9_AHeldAppendIsCheckedWhenItIsDelivered(t *testing.T) {
	t.Run("after a newer leader has filled the gap", func(t *testing.T) {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			held := n.hold(overlapping(3, 2))
			n.wantSuccess(n.send(appendOf(3, 2, 2, 2, 3)))
			if answer := n.answer(held); answer.Success || answer.Term != 3 {
				t.Errorf("got %+v", answer)
			}
		})
	})
	t.Run("after a snapshot has replaced its members", func(t *testing.T) {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			change := overlapping(3, 2)
			change.Entries[0].Type = raft.LogConfiguration
			change.Entries[0].Data = encodedVoters(4)
			held := n.hold(change)
			n.send(snapshotOf(2, 9, 2))
			n.wantSuccess(n.send(appendOf(2, 9, 2)))
			n.wantSuccess(held)
			if members := n.raft.GetConfiguration().Configuration().Servers; len(members) != 3 {
				t.Errorf("the members are %v", members)
			}
		})
	})
}

func TestP7_NoAppendWaitsForOneThatASlowDiskHasRefused(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.log.flush.Store(int64(time.Second))
		held := n.hold(overlapping(4, 2))
		n.send(appendOf(2, 2, 2, 2))
		queued := n.send(overlapping(3, 2))

		time.Sleep(maxOverlapWait)

		n.wantRefusal(queued)
		n.wantRefusal(held)
		n.wantRefusal(n.send(overlapping(5, 2)))
	})
}

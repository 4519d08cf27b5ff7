package transport

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func (n *scriptedNode) startRead() <-chan error {
	return start(func() error { return n.transport.ConfirmLeader(n.t.Context(), 2) })
}

func (n *scriptedNode) delayAnswers(d time.Duration) {
	onSend(n, func(_ raft.ServerID, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
		time.Sleep(d)
		return nil
	})
}

func TestAReadAsksEachOtherVoterOnce(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		n.raft.AddNonvoter("n4", "n4:1", 0, 0)
		synctest.Wait()
		n.takeSent()
		n.delayAnswers(100 * time.Millisecond)
		for range 2 * maxExtraHeartbeats {
			read := n.startRead()
			elapse(100 * time.Millisecond)
			expect(t, "results after a round trip", len(read), 1)
			expect(t, "the result", <-read, nil)
			expect(t, "heartbeats", len(n.takeSent()), 2)
		}
	})
}

func TestP9_AReadWaitsForAnswersToLaterMessages(t *testing.T) {
	for name, earlier := range map[string]func(*scriptedNode){
		"an append":    func(n *scriptedNode) { n.raft.Apply(nil, 0) },
		"another read": func(n *scriptedNode) { n.startRead() },
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.delayAnswers(time.Second)
			earlier(n)
			elapse(time.Second / 2)
			read := n.startRead()
			elapse(time.Second / 2)
			expect(t, "results with the answers to "+name, len(read), 0)
		})
	}
}

func TestReadsSendFewHeartbeatsToVotersThatFail(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		onSend(n, func(_ raft.ServerID, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			return io.EOF
		})
		var read <-chan error
		for range 2 * maxExtraHeartbeats {
			read = n.startRead()
			elapse(minRoundGap)
		}
		expect(t, "heartbeats", len(n.takeSent()), 2*maxExtraHeartbeats)

		n.depose()
		expect(t, "the read", <-read, raft.ErrLeadershipLost)
	})
}

func TestALeaderThatHasResignedConfirmsNoRead(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		n.resign()
		elapse(59 * time.Second)
		read := n.startRead()
		expect(t, "heartbeats", len(n.takeSent()), 0)
		<-n.raft.LeaderCh() // it steps down, and keeps its term
		elapse(maxRoundGap)
		expect(t, "results", len(read), 1)
		expect(t, "the read", <-read, raft.ErrLeadershipLost)
	})
}

func TestP9_ALeaderIsCurrentAsOfSendingWhatAMajorityHasAnswered(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		elapse(time.Second)
		n.delayAnswers(time.Second)
		sent := time.Now()
		<-n.startRead()
		expect(t, "the time", n.transport.CurrentAt(2, nil), sent)
	})
}

func TestRoundsOfHeartbeatsAreSpreadOverTheRoundTrip(t *testing.T) {
	for roundTrip, gap := range map[time.Duration]time.Duration{100 * time.Millisecond: 100 * time.Millisecond / roundsPerTrip, time.Second: maxRoundGap} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.delayAnswers(roundTrip)
			<-n.startRead()
			n.startRead()
			n.takeSent()
			n.startRead()
			elapse(gap - 1)
			expect(t, "heartbeats within the gap", len(n.takeSent()), 0)
			elapse(1)
			expect(t, "heartbeats after it", len(n.takeSent()), 2)
		})
	}
}

func TestAnExtraHeartbeatFreesOnlyItsOwnSlot(t *testing.T) {
	e := &extraHeartbeats{inFlight: map[raft.ServerID]int{}}
	e.reserve("n2")
	e.reserve("n2")
	e.release("n2")
	expect(t, "in flight", e.inFlight["n2"], 1)
	e.release("n2")
	expect(t, "voters on record", len(e.inFlight), 0)
}

func TestExtraHeartbeatsHaveTheirOwnConnectionsAndDropWrongOnes(t *testing.T) {
	network := new(oneNode)
	e := &extraHeartbeats{router: newRouter(network, Node{Addr: "n1:1"})}
	expect(t, "accepted", e.send(raft.Server{ID: "n3"}, 0), false)
	expect(t, "on their own connections", network.extras, 1)
	expect(t, "redialled", len(network.redialled), 1)
}

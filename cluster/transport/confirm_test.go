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

package transport

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestASnapshotWhoseSenderStopsHoldsUpNothing(t *testing.T) {
	unreadable := snapshotOf(2, 9, 2)
	unreadable.ProtocolVersion++
	for name, c := range map[string]struct {
		snapshot *raft.InstallSnapshotRequest
		wait     time.Duration
		fails    bool
	}{
		"needed":                 {snapshotOf(2, 9, 2), 2 * time.Second, true},
		"not needed":             {snapshotOf(2, 2, 2), 0, false},
		"of a former leader":     {snapshotOf(1, 9, 1), 0, false},
		"refused":                {snapshotOf(2, 9, 3), 0, true},
		"of an unknown protocol": {unreadable, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			withFollower(t, func(t *testing.T, n *scriptedNode) {
				data, sender := io.Pipe()
				answers := n.sendWith(c.snapshot, data)
				expect(t, "answers to a probe", len(n.send(&raft.RequestPreVoteRequest{RPCHeader: headerOf("n3")})), 1)
				elapse(c.wait)
				expect(t, "answers to an append", len(n.send(appendOf(2, 2, 2, 2))), 1)

				io.WriteString(sender, snapshotData)
				synctest.Wait()
				expect(t, "answers before the data has ended", len(answers), 0)
				sender.Close()
				expect(t, "it fails", (<-answers).Error != nil, c.fails)
			})
		})
	}
}

func TestP9_AnAppendIsComparedWithWhatARunningSnapshotLeaves(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		data, sender := io.Pipe()
		n.sendWith(snapshotOf(2, 9, 2), data)
		change := appendOf(2, 2, 2, 2)
		change.Entries[0].Type = raft.LogConfiguration
		change.Entries[0].Data = encodedVoters(4)
		late := n.hold(change)

		io.WriteString(sender, snapshotData)
		sender.Close()

		n.wantSuccess(late)
		expect(t, "members", len(n.raft.GetConfiguration().Configuration().Servers), 3)
	})
}

func TestP9_ASnapshotIsSentOnlyIfNeededAndCountsOnlyIfConfirmed(t *testing.T) {
	type reply struct {
		term    uint64
		success bool
		err     error
	}
	yes := reply{2, true, nil}
	no := reply{2, false, nil}
	later := reply{3, false, nil}
	lost := reply{2, true, io.EOF}
	for name, replies := range map[string][]reply{ // to the question, the snapshot and the confirmation
		"the node has it":             {yes},
		"the node is in a later term": {later},
		"the question is lost":        {lost},
		"it is refused":               {no, no},
		"it is lost":                  {no, lost},
		"it is confirmed":             {no, yes, yes},
		"it is not confirmed":         {no, yes, no},
		"the term ends meanwhile":     {no, yes, later},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			count := 0
			n.script.Store(new(func(m outgoing) error {
				next := replies[min(count, len(replies)-1)]
				count++
				switch r := m.answer.(type) {
				case *raft.AppendEntriesResponse:
					r.Term, r.Success = next.term, next.success
				case *raft.InstallSnapshotResponse:
					r.Term, r.Success = next.term, next.success
				}
				return next.err
			}))
			want := replies[len(replies)-1]
			result := start(func() error {
				got, err := n.snapshotTo("n4")
				if err == nil {
					expect(t, name, reply{got.Term, got.Success, nil}, want)
				}
				return err
			})
			expect(t, name+": it waits for contact", len(result) == 0, want == lost)
			n.resign()
			expect(t, name, <-result, want.err)
			expect(t, name+": messages", count, len(replies))
		})
	}
}

func TestASnapshotShowsProgressUntilItsLeaderResigns(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*scriptedNode)
		receives  bool
		want      error
	}{
		"it fills the buffers": {func(*scriptedNode) { time.Sleep(longAttempt / 2) }, false, nil},
		"it flows":             {func(*scriptedNode) { time.Sleep(longAttempt) }, true, nil},
		"the leader resigns":   {(*scriptedNode).resign, false, raft.ErrLeadershipLost},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.script.Store(new(func(m outgoing) error {
				if r, ok := m.answer.(*raft.AppendEntriesResponse); ok {
					r.Success = false
				} else {
					c.meanwhile(n)
				}
				return nil
			}))
			expect(t, name, errorOf(n.snapshotTo("n4")), c.want)
			expect(t, name+": Replicates", n.transport.Replicates("n4", 0), true)
			expect(t, name+": Receives", n.transport.Receives("n4", 0), c.receives)
		})
	}
}

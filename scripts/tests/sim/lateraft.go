package sim

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// lateRaftBound is how late a message of Raft can be: many terms, and several changes of the members.
const lateRaftBound = time.Minute

// A raftKind has the chances that such a request arrives only after its timeout, and that it arrives
// twice. The rarer a kind is, the greater they are.
type raftKind struct {
	name               string
	withheld, repeated float64
}

var (
	emptyAppends  = raftKind{"heartbeat or empty append", 0.0002, 0.005}
	appends       = raftKind{"append", 0.0002, 0.01}
	overlaps      = raftKind{"overlapping append", 0.0004, 0.01}
	memberChanges = raftKind{"change of the members", 0.05, 0.8}
	snapshots     = raftKind{"snapshot", 0.2, 0.8}
	probes        = raftKind{"probe", 0.002, 0.05}
	preVotes      = raftKind{"pre-vote", 0.02, 0.2}
	votes         = raftKind{"vote", 0.02, 0.5}
	timeoutNows   = raftKind{"TimeoutNow", 0.1, 0.8}
)

// A raftMessage is a request on its way.
type raftMessage struct {
	to      raft.ServerAddress
	request any
	data    []byte // of a snapshot
}

// isLarge reports whether it has entries or a snapshot.
func (m raftMessage) isLarge() bool {
	q, ok := m.request.(*raft.AppendEntriesRequest)
	return ok && len(q.Entries) > 0 || m.data != nil
}

func isOverlapping(q *raft.AppendEntriesRequest) bool {
	return bytes.HasSuffix(q.Addr, []byte(" overlap"))
}

func (m raftMessage) kind() raftKind {
	switch q := m.request.(type) {
	case *raft.AppendEntriesRequest:
		if slices.ContainsFunc(q.Entries, func(e *raft.Log) bool { return e.Type == raft.LogConfiguration }) {
			return memberChanges
		}
		if len(q.Entries) > 0 && isOverlapping(q) {
			return overlaps
		}
		if len(q.Entries) > 0 {
			return appends
		}
		return emptyAppends
	case *raft.InstallSnapshotRequest:
		return snapshots
	case *raft.RequestPreVoteRequest:
		if q.Term == 0 {
			return probes
		}
		return preVotes
	case *raft.RequestVoteRequest:
		return votes
	}
	return timeoutNows
}

// deliverRaft lets a request arrive later. Nobody reads its answer.
func (l *lateMessages) deliverRaft(from string, m raftMessage, how string) {
	to := l.w.net.places.owner(strings.TrimSuffix(string(m.to), raftPort))
	go func() {
		if !l.travel(from, to, lateRaftBound) {
			return
		}
		for _, h := range l.w.machines() {
			if p := h.up.Load(); p != nil && p.trans.LocalAddr() == m.to {
				l.count(how, m.kind().name)
				m.sendTo(p.trans, l.bodyOf(m))
				return
			}
		}
	}()
}

// bodyOf returns the data of a late snapshot. Sometimes only a part had fit into the sender's buffer.
func (l *lateMessages) bodyOf(m raftMessage) io.Reader {
	if m.data == nil || !l.happens(0.2) {
		return bytes.NewReader(m.data)
	}
	return io.MultiReader(bytes.NewReader(m.data[:len(m.data)/2]), stalledEnd(l.upTo(5*rpcBound)))
}

// stalledEnd is a connection that is silent for so long, and then ends.
type stalledEnd time.Duration

func (s stalledEnd) Read([]byte) (int, error) {
	time.Sleep(time.Duration(s))
	return 0, io.EOF
}

func (m raftMessage) sendTo(receiver *raft.InmemTransport, body io.Reader) {
	_, kernel := raft.NewInmemTransportWithTimeout("kernel", rpcBound)
	kernel.Connect(m.to, receiver)
	switch q := m.request.(type) {
	case *raft.AppendEntriesRequest:
		_ = kernel.AppendEntries("", m.to, q, new(raft.AppendEntriesResponse))
	case *raft.InstallSnapshotRequest:
		_ = kernel.InstallSnapshot("", m.to, q, new(raft.InstallSnapshotResponse), body)
	case *raft.RequestPreVoteRequest:
		_ = kernel.RequestPreVote("", m.to, q, new(raft.RequestPreVoteResponse))
	case *raft.RequestVoteRequest:
		_ = kernel.RequestVote("", m.to, q, new(raft.RequestVoteResponse))
	case *raft.TimeoutNowRequest:
		_ = kernel.TimeoutNow("", m.to, q, new(raft.TimeoutNowResponse))
	}
}

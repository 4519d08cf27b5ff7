package sim

import (
	"bytes"
	"context"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/memraft"
)

// rpcBound is how long a message of Raft, or its answer, is waited for.
const rpcBound = time.Second

// raftPort is needed because the API registers a node only if its Raft address is host:port.
const raftPort = ":81"

func raftAddress(host string) raft.ServerAddress { return raft.ServerAddress(host + raftPort) }

// transport is Raft's way to the other nodes: the library's own in-memory one, over
// the links of the network. The sender gives up after rpcBound, but its request may still
// arrive (lateraft.go). If only the answer is lost, the other side has done what it was asked.
type transport struct {
	*memraft.Transport
	net       *network
	host      string
	life      context.Context
	late      *lateMessages
	inspector *inspector
}

func (t *transport) hostOf(a raft.ServerAddress) string {
	return t.net.places.owner(strings.TrimSuffix(string(a), raftPort))
}

func (t *transport) over(from, to string) error {
	l := t.net.link(from, to)
	if l.dropRaft.Load() > 0 || to == silent {
		return t.lose(l)
	}
	ctx, cancel := context.WithTimeout(t.life, rpcBound)
	defer cancel()
	if t.net.distance > 0 {
		rest(ctx, t.net.distance+t.late.jitter(t.net.distance))
	}
	return l.pass(ctx)
}

// lose drops a message, which its sender learns by the timeout.
func (t *transport) lose(l *link) error {
	l.dropped.Add(1)
	rest(t.life, rpcBound)
	return errUnreachable
}

// carry returns nil once a request has arrived, or an error once its sender has given up.
func (t *transport) carry(m raftMessage) error {
	to := t.hostOf(m.to)
	if firewall := t.net.firewall(to); !firewall.sound() {
		return t.lose(firewall)
	}
	if l := t.net.link(t.host, to); m.isLarge() && l.dropEntries.Load() > 0 {
		return t.lose(l)
	}
	if m.kind() == overlaps {
		return t.carryOverlapping(to)
	}
	return t.over(t.host, to)
}

// carryOverlapping counts the appends that arrive out of order.
func (t *transport) carryOverlapping(to string) error {
	l := t.net.link(t.host, to)
	number := l.appendsSent.Add(1)
	if err := t.over(t.host, to); err != nil {
		return err
	}
	if l.lastAppendArrived.Swap(number) > number {
		t.late.w.effects.count(appendOvertaken)
	}
	return nil
}

func (t *transport) call(m raftMessage, send func() error) error {
	t.inspector.checkSent(m.request)
	to, kind := m.to, m.kind()
	if t.late.happens(kind.withheld) {
		rest(t.life, rpcBound)
		t.late.deliverRaft(t.host, m, "late")
		return errUnreachable
	}
	if err := t.carry(m); err != nil {
		if t.late.happens(retransmitted) {
			t.late.deliverRaft(t.host, m, "late")
		}
		return err
	}
	if t.late.happens(kind.repeated) {
		t.late.deliverRaft(t.host, m, "repeated")
	}
	if m.data != nil {
		t.late.flush(t.hostOf(to))
	}
	epoch := t.net.epoch(t.hostOf(to))
	if err := send(); err != nil {
		return err
	}
	if t.net.epoch(t.hostOf(to)) != epoch {
		return errUnreachable // it crashed meanwhile: what it says now it has not written
	}
	if t.net.link(t.hostOf(to), t.host).replies.hold(t.life) {
		return t.life.Err()
	}
	return t.over(t.hostOf(to), t.host)
}

func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	args = new(*args) // Raft uses its own again, while this one may still be on its way
	err := t.call(raftMessage{to: to, request: args}, func() error { return t.InmemTransport.AppendEntries(id, to, args, resp) })
	if isOverlapping(args) {
		t.countOverlap(resp, err)
	}
	return err
}

func (t *transport) countOverlap(resp *raft.AppendEntriesResponse, err error) {
	t.net.overlapped.Add(1)
	switch {
	case err != nil:
		t.net.overlapsLost.Add(1)
	case !resp.Success:
		t.net.overlapsRefused.Add(1)
	}
}

func (t *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.call(raftMessage{to: to, request: args}, func() error { return t.InmemTransport.RequestVote(id, to, args, resp) })
}

func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.call(raftMessage{to: to, request: args}, func() error { return t.InmemTransport.RequestPreVote(id, to, args, resp) })
}

func (t *transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.call(raftMessage{to: to, request: args}, func() error { return t.InmemTransport.TimeoutNow(id, to, args, resp) })
}

func (t *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	whole, err := io.ReadAll(data) // it fits into the kernel's buffer
	if err != nil {
		return err
	}
	err = t.call(raftMessage{to, args, whole}, func() error {
		return t.InmemTransport.InstallSnapshot(id, to, args, resp, bytes.NewReader(whole))
	})
	if err == nil && resp.Success {
		t.net.installs.Add(1)
	}
	return err
}

// AppendEntriesPipeline: fencepost has its own, above this transport.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

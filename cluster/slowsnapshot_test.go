package cluster

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// slowLink takes the data of a snapshot in pieces, one a second.
type slowLink struct {
	*raft.InmemTransport
	pieces int64
}

func (t slowLink) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, data io.Reader) error {
	var sent bytes.Buffer
	for range t.pieces {
		piece := io.LimitReader(data, q.Size/t.pieces+1)
		if _, err := sent.ReadFrom(piece); err != nil {
			return err
		}
		time.Sleep(time.Second)
	}
	return t.InmemTransport.InstallSnapshot(id, to, q, r, &sent)
}

// It commits nothing meanwhile, but a new term would only begin the snapshot anew.
func TestALeaderStaysWhileItsOnlyFollowerTakesALongSnapshot(t *testing.T) {
	setUp := func(s *sim) {
		s.wire = func(cfg Config) simTransport { return slowLink{s.nodes[cfg.Name[1]-'1'].trans, 20} }
	}
	inSimOn(t, setUp, func(t *testing.T, s *sim) {
		l := s.leader()
		behind := s.followers(l)[0]
		other := s.followers(l)[1]
		mb := l.life.Member()
		term := mb.Raft.CurrentTerm()
		behind.crash()
		l.mustAcquire("db", time.Hour)
		time.Sleep(5 * time.Second)
		config := mb.Raft.ReloadableConfig()
		config.TrailingLogs = 1
		if err := mb.Raft.ReloadConfig(config); err != nil {
			t.Fatal(err)
		}
		if err := mb.Raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		behind.restart()
		time.Sleep(2 * time.Second)

		other.crash()

		time.Sleep(time.Second)
		stalledAt := l.Status().Index
		time.Sleep(14 * time.Second)
		if l.Status().Index != stalledAt {
			t.Fatal("the leader did not have to wait for the snapshot")
		}
		time.Sleep(10 * time.Second)
		if !mb.Leads(term) {
			t.Fatal("the leader has resigned")
		}
		s.servesWithin(time.Second)
	})
}

package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/fsm"
	"fencepost/internal/peers"
)

// peerOfVersion is a running node n2.
func peerOfVersion(t *testing.T, status PeerStatus, version string) (url string) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == PeerStatusPath {
			json.NewEncoder(w).Encode(status)
			return
		}
		fmt.Fprintf(w, "# TYPE fencepost_build_info gauge\nfencepost_build_info{version=%q} 1\n", version)
	}))
	t.Cleanup(peer.Close)
	return peer.URL
}

// refusesToStart repeats the check, because on a stalled machine a peer can seem silent.
func refusesToStart(t *testing.T, cfg Config) bool {
	for range 10 {
		if err := CheckPeerVersions(t.Context(), cfg); err != nil {
			return strings.Contains(err.Error(), "0.13.0")
		}
	}
	return false
}

func TestANodeRefusesToStartBesideAnOldMember(t *testing.T) {
	for version, want := range map[string]bool{
		"0.1.0": true, "0.4.0-dev": true, "0.5.0+1a2b3c4": true,
		"0.6.0-dev": false, "0.10.0": false, "0.13.0": false, "0.50.0": false, "1.0.5": false, "": false,
	} {
		cfg := Config{DataDir: t.TempDir(), Peers: []string{"http://127.0.0.1:1", peerOfVersion(t, PeerStatus{ClusterID: "c1"}, version)}}
		if got := refusesToStart(t, cfg); got != want {
			t.Errorf("beside %q: refused %t, want %t", version, got, want)
		}
	}
}

func TestOnlyAnOldMemberOfItsOwnClusterBlocksAStart(t *testing.T) {
	for status, want := range map[*PeerStatus]bool{{ClusterID: "c1"}: true, {ClusterID: "other"}: false, {ClusterID: "c1", Removed: true}: false} {
		dir, err := datadir.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		id, err := dir.Identity("n1")
		if err != nil {
			t.Fatal(err)
		}
		id.ClusterID = "c1"
		id.Known = []string{peerOfVersion(t, *status, "0.5.0")}
		if err := dir.Save(id); err != nil {
			t.Fatal(err)
		}
		if got := refusesToStart(t, Config{DataDir: dir.Path}); got != want {
			t.Errorf("beside %+v: refused %t, want %t", status, got, want)
		}
	}
}

func TestTheStatusNamesAMemberThatHasLastRunAnOldVersion(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		old := s.followers(l)[0]
		record := old.recordAs(fsm.Understands)
		record.Version = "0.4.0-dev"
		old.crash()
		l.record(t, record)
		for _, m := range l.roster.Members(t.Context()) {
			if strings.Contains(m.Problem, "Upgrade it") != (m.ID == old.id) {
				t.Errorf("%s has the problem %q", m.Name, m.Problem)
			}
		}
	})
}

func TestAnAnswerWithoutVotersIsNoWrongMemberList(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		old := s.followers(l)[0]
		answer := old.PeerStatus()
		answer.Voters, answer.RaftAddrs = nil, nil
		l.roster.peers = peerAPI{peers.NewClient(answering{answer}, nil, nil, time.Second, nil)}
		unfit := l.roster.followerListMayDiffer(t.Context(), l.life.Member(), "http://old", answer)
		if found := l.roster.differingLists.has(old.id, ownMemberList(l.life.Member())); found || !unfit {
			t.Errorf("a finding: %t; unfit to lead: %t", found, unfit)
		}
	})
}

// answering is a network in which every node gives the same status.
type answering struct{ status PeerStatus }

func (a answering) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(a.status)
	return w.Result(), err
}

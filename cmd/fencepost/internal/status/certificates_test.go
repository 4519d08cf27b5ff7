package status

import (
	"strings"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testca"
)

// certificateProblems returns what a node reports when its Raft certificate has this much time left.
func certificateProblems(t *testing.T, left time.Duration) []string {
	t.Helper()
	now := time.Now().Truncate(time.Second)
	expiry := now.Add(time.Hour)
	cert, key := testca.New(t).Issue(t.TempDir(), "n1", now, expiry, "n1")
	source, err := certs.Open(certs.Files{Cert: cert, Key: key}, certs.Options{Use: "raft", Now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	now = expiry.Add(-left)
	return source.Endings()
}

func TestTheHeadlineIsTrueWhileAClusterOutlivesItsRaftCertificates(t *testing.T) {
	var (
		leads   = wire.Node{Role: wire.RoleVoter, AppliedIndex: 7}
		follows = wire.Node{Role: wire.RoleVoter, AppliedIndex: 7, LastContactMS: 40}
		cutOff  = wire.Node{Role: wire.RoleVoter, AppliedIndex: 7, LastContactMS: 5000}
		learns  = wire.Node{Role: wire.RoleNonvoter, AppliedIndex: 7, LastContactMS: 40}
		down    = wire.Node{Role: wire.RoleVoter}
		working = []wire.Node{leads, follows, follows}
		expired = certificateProblems(t, -time.Minute)
	)
	const atRisk = "AT RISK: 3 of 3 voters still have a leader, but 0 are ready. Don't restart a node"
	for name, c := range map[string]struct {
		leader   string
		nodes    []wire.Node
		problems []string
		want     string
	}{
		"expired":                 {"n1", working, expired, atRisk},
		"about to expire":         {"n1", working, certificateProblems(t, 5*time.Second), atRisk},
		"not valid yet":           {"n1", working, certificateProblems(t, 2*time.Hour), atRisk},
		"asked at a cut-off node": {"", []wire.Node{leads, follows, cutOff}, expired, "AT RISK: 2 of 3 voters"},
		"connections have closed": {"", []wire.Node{cutOff, cutOff, cutOff}, expired, "NO LEADER"},
		"a majority is down":      {"n1", []wire.Node{leads, down, down, learns}, expired, "NO QUORUM"},
		"only a warning":          {"n1", working, certificateProblems(t, 30*time.Minute), "NO QUORUM"},
	} {
		got, quorum := Health(&wire.Cluster{Index: 7, Leader: c.leader, Nodes: c.nodes, Problems: c.problems})
		if !strings.HasPrefix(got, c.want) || quorum {
			t.Errorf("%s: got %q, quorum %v, want %q", name, got, quorum, c.want)
		}
	}
}

func TestOneExpiredRaftCertificateOnlyDegradesACluster(t *testing.T) {
	ready := wire.Node{Role: wire.RoleVoter, Healthy: true}
	expired := wire.Node{Role: wire.RoleVoter, AppliedIndex: 7}
	s := &wire.Cluster{Leader: "n1", Nodes: []wire.Node{ready, ready, expired}, Problems: certificateProblems(t, -time.Minute)}
	if got, quorum := Health(s); !strings.HasPrefix(got, "DEGRADED") || !quorum {
		t.Errorf("got %q, quorum %v", got, quorum)
	}
}

package rollout

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/survey"
)

// answers describes pods by one letter each: Up, Down, Lagging, Silent (without a leader), Removed,
// Empty, X (it refuses the credentials), N (alone in a newer cluster), O (of an old cluster that was replaced), or - (absent). The first so many are members.
func answers(states string, members int) (pods []survey.Answer) {
	for i, state := range states {
		name := fmt.Sprint("p", i)
		pod := survey.Answer{URL: name}
		pod.PeerStatus = cluster.PeerStatus{Name: name, ID: name, ClusterID: "c", Index: 50_000, Members: []string{"p0", "p1", "p2", "p3", "p4"}[:members]}
		switch state {
		case 'L':
			pod.Index = 7
		case 'S':
			pod.LastContactMS = 60_000
		case 'R':
			pod.PeerStatus = cluster.PeerStatus{Name: name, ID: name, ClusterID: "c", Index: 49_000, Removed: true}
		case 'E':
			pod.PeerStatus = cluster.PeerStatus{Name: name, ID: "new"}
		case 'N':
			pod.PeerStatus = cluster.PeerStatus{Name: name, ID: "newer", ClusterID: "n", Index: 1 << 50, Members: []string{"newer"}}
		case 'O':
			pod.PeerStatus = cluster.PeerStatus{Name: name, ID: "old", ClusterID: "o", Index: 1 << 50, Members: []string{"old"}, ReplacedBy: "c"}
		case 'D':
			pod = survey.Answer{URL: name, Err: syscall.ECONNREFUSED}
		case 'X':
			pod = survey.Answer{URL: name, Err: errors.New("401")}
		case '-':
			pod = survey.Answer{URL: name, Err: &net.DNSError{IsNotFound: true}}
		}
		pods = append(pods, pod)
	}
	return pods
}

func TestOnlyARolloutThatKeepsTheQuorumPasses(t *testing.T) {
	for _, tt := range []struct {
		states            string
		members, replicas int
		refusal           string
	}{
		{"UUU--", 3, 3, ""},
		{"UUU--", 3, 5, ""},
		{"U----", 1, 3, ""},
		{"UUURR", 3, 3, ""},
		{"URR--", 1, 1, ""},
		{"UUUED", 3, 3, ""},
		{"UUD--", 3, 3, ""},
		{"D----", 1, 1, ""},
		{"EE---", 0, 1, ""},
		{"UUO--", 2, 3, ""},
		{"NUU--", 3, 1, "p0 is in cluster n, but p1 is in cluster c"},
		{"UUUN-", 3, 3, "p0 is in cluster c, but p3 is in cluster n"},
		{"UUUUU", 5, 3, "remove p4"},
		{"UUUUR", 4, 3, "remove p3"},
		{"UUU--", 3, 1, "remove p2"},
		{"-UU--", 3, 1, "remove p2"},
		{"UUU--", 5, 3, "5 members"},
		{"UUUDR", 4, 3, "4 members"},
		{"DUU--", 3, 3, "Not up: p0"},
		{"U-U--", 3, 3, "Not up: p1"},
		{"ULU--", 3, 3, "Not up: p1"},
		{"EUU--", 3, 3, "Not up: p0"},
		{"SSS--", 3, 3, "Not up: p0, p1, p2"},
		{"UUD--", 3, 5, "Not up: p2"},
		{"XXX--", 3, 3, "with the new settings"},
		{"X----", 1, 1, "with the new settings"},
		{"XXD--", 3, 3, "with the new settings"},
		{"DDD--", 3, 1, "the cluster is down"},
		{"DED--", 3, 3, "--no-hooks"},
		{"DDS--", 3, 3, "--no-hooks"},
	} {
		err := checkKeepsQuorum(answers(tt.states, tt.members), tt.replicas)
		if (err == nil) != (tt.refusal == "") || !strings.Contains(fmt.Sprint(err), tt.refusal) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestARollbackThatRestartsNothingOnlyHasToKeepTheMembers(t *testing.T) {
	for _, states := range []string{"U-U--", "DDS--", "DDD--"} {
		if err := checkKeepsMembers(answers(states, 3), 3); err != nil {
			t.Errorf("%s: %v", states, err)
		}
	}
	for _, states := range []string{"UUU--", "NUU--"} {
		if checkKeepsMembers(answers(states, 3), 1) == nil {
			t.Errorf("%s: two of three members may lose their pods", states)
		}
	}
}

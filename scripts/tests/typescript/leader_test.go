//go:build suite && linux

package typescript

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/relay"
	"fencepost/scripts/testkit/testtools"
)

func TestWritesGoToTheLeaderButNotPastAGateway(t *testing.T) {
	t.Parallel()
	for name, secure := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := clienttest.NewShell(t)
			s.Dir = Build(t, "../../..")
			s.Write("leader.cjs", checkout.Read(t, "scripts/tests/typescript/testdata/leader.cjs"))
			cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: nodes.StableFlags(), TLS: secure, Permissions: secure})
			var leaderLast []string
			for _, n := range append(cluster.Followers(), cluster.Leader()) {
				leaderLast = append(leaderLast, n.URL())
			}
			s.Env = append(s.Env, "FENCEPOST_ENDPOINTS="+strings.Join(leaderLast, ","), "FENCEPOST_TLS_CA="+cluster.CAFile, "FENCEPOST_AUTH_TOKEN="+cluster.Token)

			s.Expect("at the leader", "node", "leader.cjs")

			gateway, err := relay.New("127.0.0.1:0", cluster.Leader().HTTP)
			if err != nil {
				t.Fatal(err)
			}
			defer gateway.Close()
			scheme, _, _ := strings.Cut(leaderLast[0], ":")
			s.Env = append(s.Env, "FENCEPOST_ENDPOINTS="+scheme+"://"+gateway.Addr()+","+cluster.Endpoints())
			s.Expect("300 writes were forwarded", "node", "leader.cjs", "300")
		})
	}
}

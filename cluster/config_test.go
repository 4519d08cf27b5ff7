package cluster

import (
	"cmp"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/transport"
)

func TestConfigRefusesAddressesThatOthersCannotReach(t *testing.T) {
	for addr, ok := range map[string]bool{
		"127.0.0.1:7001": true, "node1:7001": true, "[::1]:7001": true,
		"0.0.0.0:7001": false, ":7001": false, "[::]:7001": false, "node1": false, "node1:0": false,
	} {
		cfg := DefaultConfig()
		cfg.Name, cfg.DataDir, cfg.HTTPAddr, cfg.RaftAddr = "n", "d", addr, "127.0.0.1:7101"
		cfg.Peers = []string{"http://127.0.0.1:7001"}
		cfg.Expect = 1
		cfg.Exit = func(string) {}
		err := cfg.Validate()
		if (err == nil) != ok || err != nil && !strings.Contains(err.Error(), "others cannot reach") {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

// These are valid beside defaults of 250ms, 250ms and 200ms, which released versions have.
func TestTimeoutsThatAreSetAloneStayValid(t *testing.T) {
	const ms = time.Millisecond
	for _, set := range []struct{ heartbeat, election, lease time.Duration }{
		{heartbeat: 200 * ms}, {heartbeat: 250 * ms}, {election: 250 * ms}, {election: 399 * ms}, {election: time.Minute}, {lease: 20 * ms}, {lease: 250 * ms},
		{heartbeat: 200 * ms, election: 200 * ms}, {heartbeat: time.Second, election: time.Second}, {heartbeat: 50 * ms, lease: 50 * ms}, {election: 250 * ms, lease: 250 * ms},
	} {
		cfg := DefaultConfig()
		cfg.Name = "n"
		cfg.DataDir = "d"
		cfg.HTTPAddr = "127.0.0.1:7001"
		cfg.RaftAddr = "127.0.0.1:7101"
		cfg.Peers = []string{"http://127.0.0.1:7001"}
		cfg.Expect = 1
		cfg.Exit = func(string) {}
		cfg.Heartbeat = cmp.Or(set.heartbeat, cfg.Heartbeat)
		cfg.Election = cmp.Or(set.election, cfg.Election)
		cfg.LeaderLease = cmp.Or(set.lease, cfg.LeaderLease)
		n := newNode(cfg, noPeers{})
		n.life.Close()
		n.identity.Set(datadir.Identity{ID: "id"})
		if err := errors.Join(cfg.Validate(), raft.ValidateConfig(n.raftConfig(nil))); err != nil {
			t.Errorf("%v: %v", set, err)
		}
	}
}

func TestTheWarningAboutAnOpenRaftPortKnowsOfTheNodeSecret(t *testing.T) {
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{}, "whoever reaches this port"},
		{Config{RaftSecret: "s"}, "whoever can alter the traffic"},
		{Config{RaftSecrets: struct{ transport.Keyring }{}}, "whoever can alter the traffic"},
	} {
		var log strings.Builder
		c.cfg.RaftAddr = "10.0.0.1:7101"
		c.cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: &log})
		c.cfg.warnOfOpenPort()
		if !strings.Contains(log.String(), c.want) {
			t.Errorf("got %q, want %q", log.String(), c.want)
		}
	}
}

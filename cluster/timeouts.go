package cluster

import "time"

// defaultTimeout is the default of Config.Heartbeat, Election and LeaderLease. A failover takes about two and a half
// times as long, and sometimes over four times. The default must be short enough for a job under `fencepost lock
// --ttl 5s` to keep its lease through such a failover.
const defaultTimeout = 400 * time.Millisecond

// withFittedTimeouts returns c with Heartbeat and LeaderLease lowered so that LeaderLease <= Heartbeat <=
// Election holds. It changes them only if they are at their default.
func (c Config) withFittedTimeouts() Config {
	if c.Heartbeat == defaultTimeout {
		c.Heartbeat = min(c.Heartbeat, c.Election)
	}
	if c.LeaderLease == defaultTimeout {
		c.LeaderLease = min(c.LeaderLease, c.Heartbeat)
	}
	return c
}

// On a slow network, an operator raises the election timeout to several round trips. So the timeouts below grow
// with it.

// raftTimeout bounds one step on a Raft connection: dialling, a handshake or an exchange. c.RPC is the configured
// minimum.
func (c *Config) raftTimeout() time.Duration { return max(c.RPC, c.Election) }

// peerTimeout bounds a whole request to another node, including a new connection.
func (c *Config) peerTimeout() time.Duration { return max(c.RPC, 2*c.Election) }

// maxWatchLag is how long a node may be out of date before it closes its watches, so that their clients move to
// another node. An ordinary failover takes less time: followers notice a missing leader within three heartbeat
// timeouts, and retry an election within two election timeouts.
func (c *Config) maxWatchLag() time.Duration { return max(3*time.Second, 3*c.Heartbeat+2*c.Election) }

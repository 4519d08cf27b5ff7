package cluster

import "time"

// defaultTimeout is that of heartbeats, elections and the leader lease. A failover takes about two
// and a half of them, and at times over four. `fencepost lock --ttl 5s` must outlast that.
const defaultTimeout = 400 * time.Millisecond

// withFittedTimeouts lowers the timeouts that are at their default, if a shorter one requires that.
func (c Config) withFittedTimeouts() Config {
	if c.Heartbeat == defaultTimeout {
		c.Heartbeat = min(c.Heartbeat, c.Election)
	}
	if c.LeaderLease == defaultTimeout {
		c.LeaderLease = min(c.LeaderLease, c.Heartbeat)
	}
	return c
}

// An operator sets the election timeout to several round trips, so the following ones grow with it.

// raftTimeout bounds one step on a Raft connection: dialling, a handshake or an exchange.
func (c *Config) raftTimeout() time.Duration { return max(c.RPC, c.Election) }

// peerTimeout bounds a whole question to other nodes, including a new connection.
func (c *Config) peerTimeout() time.Duration { return max(c.RPC, 2*c.Election) }

// maxWatchLag is the lag at which a node ends its watches. An ordinary failover is over sooner.
func (c *Config) maxWatchLag() time.Duration { return max(3*time.Second, 3*c.Heartbeat+2*c.Election) }

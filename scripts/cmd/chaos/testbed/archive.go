//go:build linux

package testbed

import (
	"context"
	"fmt"
	"time"

	"fencepost/httpapi/wire"
)

// A run that needs snapshots has one node that keeps its whole log, for the judges, and
// others that compact theirs. That one may be stopped, but not for so long that it
// would be sent a snapshot, and it must not lose its disk.

// Compacting lets all nodes but the first compact, after so many entries, and keep some
// behind that. They must not have been started.
func Compacting(c *Cluster, entries, trailing int) (others []*Node) {
	others = c.Nodes[1:]
	for _, n := range others {
		// What comes later on the command line counts.
		n.Flags = append(n.Flags, "--snapshot-entries", fmt.Sprint(entries), "--trailing-entries", fmt.Sprint(trailing))
	}
	return others
}

// HandOver transfers leadership away from the node that keeps the whole log, if that leads.
// A restart could take so long that the node would be sent a snapshot.
func (c *Cluster) HandOver(ctx context.Context, l Leadership) (Leadership, error) {
	if l.Node != c.Nodes[0] {
		return l, nil
	}
	operator, err := c.Admin.NewDefaultClient([]string{l.Node.URL()})
	if err != nil {
		return l, err
	}
	defer operator.Close()
	if _, err := operator.Transfer(ctx, ""); err != nil {
		return l, fmt.Errorf("transfer leadership from %s: %w", l.Node.Name, err)
	}
	return c.Leader(ctx, l.Term)
}

// votersBound is for a new member to get what it lacks, and be promoted.
const votersBound = 45 * time.Second

// Voters waits until the leader counts all nodes as healthy voters.
func (c *Cluster) Voters(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, votersBound)
	defer cancel()
	for {
		if l, err := c.Leader(ctx, 0); err == nil {
			count := 0
			if s := Status(ctx, l.Node); s != nil {
				for _, n := range s.Nodes {
					if n.Role == wire.RoleVoter && n.Healthy {
						count++
					}
				}
			}
			if count == len(c.Nodes) {
				return nil
			}
		}
		if Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("the nodes were not all healthy voters within %s", votersBound)
		}
	}
}

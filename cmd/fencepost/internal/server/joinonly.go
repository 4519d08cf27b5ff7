package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/survey"
)

// joinPatience is how long an empty node with --join-only looks for a cluster before it exits.
const joinPatience = 5 * time.Second

// checkJoinOnly keeps an empty node from starting unless a peer has a cluster. That is enough to
// prevent a new one: forming it takes an answer from every peer, and the last node to lose its data
// never gives one.
func (c *Config) checkJoinOnly(ctx context.Context) error {
	if !c.JoinOnly {
		return nil
	}
	id, err := datadir.ReadIdentity(c.Node.DataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if id.ClusterID != "" {
		return nil
	}
	credentials := survey.Credentials{TLS: c.Node.HTTPTLS, Sign: c.Node.SignRequest}
	err = credentials.Await(ctx, c.Node.Peers, joinPatience, survey.Formed)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("this node has no data, and --join-only forbids a new cluster, which would issue old fencing tokens again: %w. "+
			"Mount this node's volume, or start a node that has its data. If there is none, keep the clients away, and restore a backup: see 'All nodes are lost' in docs/operations/lost.md. "+
			"On Kubernetes, see 'All volumes are lost' in docs/operations/kubernetes.md", err)
	}
	return nil
}

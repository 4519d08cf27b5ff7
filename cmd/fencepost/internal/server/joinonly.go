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

// checkJoinOnly implements --join-only: a node without data may start only if one of its peers belongs to a cluster.
//
// This check at startup is enough to prevent a new cluster, because forming one needs an answer from every peer.
// Suppose that the nodes lose their data one after another. The earlier ones may pass the check, while some peer still
// has its data. But the last one finds no peer with a cluster, and exits without ever answering the others.
func (c *Config) checkJoinOnly(ctx context.Context) error {
	if !c.JoinOnly {
		return nil
	}
	id, err := datadir.ReadIdentity(c.Node.DataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if hasData := id.ClusterID != ""; hasData {
		return nil
	}
	credentials := survey.Credentials{TLS: c.Node.HTTPTLS, Sign: c.Node.SignRequest}
	err = credentials.Await(ctx, c.Node.Peers, joinPatience, survey.Formed)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("this node has no data, and --join-only forbids a new cluster, which would have no keys or jobs' records: %w. "+
			"Mount this node's volume, or start a node that has its data. If there is none, keep the clients away, and restore a backup: see 'All nodes are lost' in docs/operations/lost.md. "+
			"On Kubernetes, see 'All volumes are lost' in docs/operations/kubernetes.md", err)
	}
	return nil
}

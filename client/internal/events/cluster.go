package events

import (
	"context"
	"errors"
)

// ErrOtherCluster is the error of a watch that was bound by [WithinCluster], and has reached another cluster.
var ErrOtherCluster = errors.New("the cluster was replaced by a new one")

type clusterKey struct{}

// WithinCluster returns a context that binds a watch to the cluster with the given id. If id is "", the watch is bound
// to the first cluster that it reaches.
//
// The watch ends with ErrOtherCluster if it reaches another cluster, such as one that was started again without its
// data. The watch's position is a log index, which means nothing in another cluster.
//
// The id is a context value and not a field of client.Watch, so that it stays out of the public API. Package presence,
// which lists the replicas of a service that are up, needs it.
func WithinCluster(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, clusterKey{}, id)
}

// ClusterOf returns the id that was passed to WithinCluster. bound is false if ctx does not come from WithinCluster.
func ClusterOf(ctx context.Context) (id string, bound bool) {
	id, bound = ctx.Value(clusterKey{}).(string)
	return id, bound
}

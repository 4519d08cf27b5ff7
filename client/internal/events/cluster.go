package events

import (
	"context"
	"errors"
)

// ErrOtherCluster ends a watch from [WithinCluster].
var ErrOtherCluster = errors.New("the cluster was replaced by a new one")

type clusterKey struct{}

// WithinCluster returns the context of a watch that ends with ErrOtherCluster if it reaches another cluster, such as
// one that has started again empty. Its position means nothing there. Without an id, the watch keeps to the first
// cluster that it reaches.
//
// This is no field of client.Watch, because package presence needs it, and applications must not see it.
func WithinCluster(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, clusterKey{}, id)
}

// ClusterOf returns what was passed to WithinCluster. bound is false for a plain watch.
func ClusterOf(ctx context.Context) (id string, bound bool) {
	id, bound = ctx.Value(clusterKey{}).(string)
	return id, bound
}

package systems

import (
	"context"
	"fmt"
	"slices"

	"fencepost/scripts/peers/load"
)

// AtFollower is a service whose clients all connect to one follower.
type AtFollower struct {
	load.Service
	Addresses []string
}

// Connect returns a client of the node that comes after the leader in Addresses.
func (f AtFollower) Connect(ctx context.Context, leader string) (load.Client, error) {
	index := slices.Index(f.Addresses, leader)
	if index < 0 {
		return nil, fmt.Errorf("choosing a follower: the leader %s is not among %v", leader, f.Addresses)
	}
	return f.Service.Connect(ctx, f.Addresses[(index+1)%len(f.Addresses)])
}

package systems

import (
	"context"
	"sync/atomic"

	"fencepost/scripts/peers/load"
)

// Spread is a service whose clients are spread evenly over its nodes, as by a load balancer.
type Spread struct {
	load.Service
	Addresses []string
	clients   atomic.Int64
}

// Connect returns a client of the next node, whether it leads or not.
func (s *Spread) Connect(ctx context.Context, _ string) (load.Client, error) {
	number := int(s.clients.Add(1))
	return s.Service.Connect(ctx, s.Addresses[number%len(s.Addresses)])
}

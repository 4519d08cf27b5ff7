package systems

import (
	"errors"
	"time"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/peers/wan"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/relay"
)

// A Distance separates the nodes of a cluster. The zero value connects them directly.
type Distance struct {
	RoundTrip time.Duration
	Packets   bool // delay each packet, which needs root; otherwise a proxy delays the bytes
}

// links are the ways by which the nodes of a cluster replicate.
type links struct {
	distance Distance
	wans     []*wan.Link // to each node, in their order
	relays   []*relay.Relay
}

// SetDistance must be called before Start.
func (l *links) SetDistance(distance Distance) { l.distance = distance }

// addressOf returns where the other nodes reach a node's listener.
func (l *links) addressOf(listener string) (string, error) {
	if l.distance.RoundTrip == 0 {
		return listener, nil
	}
	if l.distance.Packets {
		link, err := wan.New(listener, l.distance.RoundTrip)
		if err != nil {
			return "", err
		}
		l.wans = append(l.wans, link)
		return link.Addr(), nil
	}
	r, err := relay.New(loopback(0), listener)
	if err != nil {
		return "", err
	}
	r.SetDelay(l.distance.RoundTrip/2, 0)
	l.relays = append(l.relays, r)
	return r.Addr(), nil
}

func (l *links) addressesOf(ports []int) ([]string, error) {
	var addresses []string
	for _, port := range ports {
		address, err := l.addressOf(loopback(port))
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

// SetLoss sets the probability that a packet between the nodes is lost.
func (l *links) SetLoss(probability float64) {
	for _, link := range l.wans {
		link.SetLoss(probability)
	}
}

// traffic takes the leader's index. Followers receive on the connections that they accept, as in fencepost,
// and on those that they open to the leader, as in etcd.
func (l *links) traffic(leader int) load.Traffic {
	var total load.Traffic
	for node, link := range l.wans {
		counts := link.Counts()
		total.Packets += counts.Packets
		total.Lost += counts.Lost
		if node == leader {
			total.FollowerBytes += counts.BytesFromTarget
		} else {
			total.FollowerBytes += counts.BytesToTarget
		}
	}
	total.FollowerBytes /= nodeCount - 1
	return total
}

func (l *links) closeLinks() error {
	return errors.Join(nodes.Each(l.relays, (*relay.Relay).Close), nodes.Each(l.wans, (*wan.Link).Close))
}

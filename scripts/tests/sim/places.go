package sim

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"

	"fencepost/cluster"
)

// Nobody has the addresses of these two. One refuses connections, and the other drops packets.
const (
	refusing = "refusing"
	silent   = "silent"
)

// dialBound is how long a node tries to connect to an API.
const dialBound = 2 * rpcBound

// loopback leads each node to its own API.
const loopback = "loopback"

// places are the addresses of the nodes. A host keeps its name and its links when its node moves. Its
// first address is its name, and later ones are "name.1", "name.2" and so on. Clients reach it under
// all of them, as by DNS; other nodes only under the present one.
type places struct {
	mu     sync.Mutex        // guards all
	next   map[string]place  // by host: what its node gets at the next start
	owners map[string]string // by address: the host that has it, if that is not the one of this name
	moves  int
}

// A place is where a node listens, and what it advertises instead by mistake.
type place struct{ address, falseHTTP, falseRaft string }

func (ps *places) of(host string) place {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return cmp.Or(ps.next[host], place{address: host})
}

func (ps *places) set(host string, p place) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.next == nil {
		ps.next = map[string]place{}
	}
	ps.next[host] = p
}

// move gives a host's node a new address from its next start on.
func (ps *places) move(host string) {
	ps.mu.Lock()
	ps.moves++
	address := fmt.Sprintf("%s.%d", host, ps.moves)
	ps.mu.Unlock()
	ps.set(host, place{address: address})
}

// occupy makes an address the only one of a host.
func (ps *places) occupy(host, address string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.owners == nil {
		ps.owners = map[string]string{}
	}
	for former, owner := range ps.owners {
		if owner == host {
			ps.owners[former] = []string{refusing, silent}[ps.moves%2]
		}
	}
	ps.owners[address] = host
}

// owner is the host that a node reaches at an address.
func (ps *places) owner(address string) string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return cmp.Or(ps.owners[address], address)
}

// clientHost is the host that a client reaches at an address.
func clientHost(address string) string {
	host, _, _ := strings.Cut(address, ".")
	return host
}

// nodeDialer is dialer for a node.
func (n *network) nodeDialer(from string) func(context.Context, string, string) (net.Conn, error) {
	dial := n.dialer(from)
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialBound)
		defer cancel()
		to := n.places.owner(strings.TrimSuffix(addr, ":80"))
		switch to {
		case loopback:
			to = from
		case silent:
			<-ctx.Done()
			return nil, &net.OpError{Op: "dial", Net: "sim", Err: errUnreachable}
		}
		if wrong := n.outdatedDNS.Load(); wrong != nil {
			to = cmp.Or((*wrong)[to], to)
			n.misled.Add(1)
		}
		return dial(ctx, network, to+":80")
	}
}

// address gives a node that starts its name, its addresses and its peers.
func (h *host) address(cfg *cluster.Config) {
	ps := &h.w.net.places
	p := ps.of(h.name)
	ps.occupy(h.name, p.address)
	cfg.Name = cmp.Or(h.copyOf, h.name)
	cfg.HTTPAddr, cfg.RaftAddr = cmp.Or(p.falseHTTP, p.address)+":80", string(raftAddress(p.address))
	if p.falseRaft != "" {
		cfg.AdvertiseRaft = string(raftAddress(p.falseRaft))
	}
	for _, other := range h.w.machines() {
		cfg.Peers = append(cfg.Peers, "http://"+ps.of(other.name).address+":80")
	}
}

// machines are the hosts of the members, and that of a copy while there is one.
func (w *world) machines() []*host {
	all := w.hosts[:len(w.hosts):len(w.hosts)]
	if c := w.copy.Load(); c != nil {
		all = append(all, c)
	}
	return all
}

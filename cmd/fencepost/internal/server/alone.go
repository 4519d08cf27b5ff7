package server

import (
	"cmp"
	"net"
)

// DefaultName is the name of a single node that was started without --name.
const DefaultName = "n1"

// setSingleNodeDefaults fills in defaults if the node is alone: a cluster of one, started with --expect 1 and no
// --peers. No other node has to reach it, so the user need not give it a name or addresses to advertise.
func (c *Config) setSingleNodeDefaults() {
	node := &c.Node
	if node.Expect != 1 || len(node.Peers) > 0 {
		return
	}
	node.Name = cmp.Or(node.Name, DefaultName)
	node.AdvertiseRaft = cmp.Or(node.AdvertiseRaft, ownAddress(node.RaftAddr))
	c.AdvertiseHTTP = cmp.Or(c.AdvertiseHTTP, ownAddress(node.HTTPAddr))
	scheme := "http://"
	if c.HTTPTLS.Cert != "" {
		scheme = "https://"
	}
	node.Peers = []string{scheme + c.AdvertiseHTTP} // Peers lists all nodes of the cluster, including this one
}

// ownAddress returns the address at which this process can connect to its own listen address.
func ownAddress(listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err == nil && isWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return listen
}

package server

import (
	"cmp"
	"net"
)

// DefaultName is the name of a single node that was given none.
const DefaultName = "n1"

// defaultAlone completes the settings of a node that has --expect 1 and no --peers. No other node
// has to reach it, so it needs neither a name nor addresses to advertise.
func (c *Config) defaultAlone() {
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
	node.Peers = []string{scheme + c.AdvertiseHTTP}
}

// ownAddress returns where a process reaches its own listener.
func ownAddress(listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err == nil && isWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return listen
}

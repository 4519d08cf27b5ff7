package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
	"time"

	"fencepost/cluster/certs"
)

// expiryCheckEvery is how often the certificates of open connections are checked.
const expiryCheckEvery = time.Second

// tlsLayer adds mutual TLS to the connections between nodes: before anything else, both sides present a certificate
// from the cluster's CA. It tracks the open connections, so that it can close those that are no longer valid.
type tlsLayer struct {
	certs *certs.Source // has the node's certificate and the trusted CAs, and performs the handshakes

	mu   sync.Mutex // guards open
	open map[*expiringConn]struct{}
}

// expiringConn is a TLS connection that is closed when one of its certificates expires, or when the peer's CA is no
// longer trusted. Raft keeps its connections for ever, so their certificates would otherwise never be checked again.
type expiringConn struct {
	net.Conn
	raw       net.Conn  // the connection below TLS
	expiresAt time.Time // when the first of its certificates expires
	layer     *tlsLayer // the layer that tracks this connection

	chains [][]*x509.Certificate // the peer's verified certificate chains
}

// newTLSLayer returns nil if c is nil, which means that the cluster uses no TLS.
func newTLSLayer(c *certs.Source) *tlsLayer {
	if c == nil {
		return nil
	}
	return &tlsLayer{certs: c, open: make(map[*expiringConn]struct{})}
}

// handshakeAsServer performs the TLS handshake on a connection that another node has opened.
func (s *tlsLayer) handshakeAsServer(raw net.Conn, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.track(s.certs.Server(ctx, raw))
}

// handshakeAsClient performs the TLS handshake on a connection that this node has opened to address.
func (s *tlsLayer) handshakeAsClient(raw net.Conn, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.track(s.certs.Client(ctx, raw, certs.HostOf(address)))
}

// track takes the results of a handshake, and adds a successful connection to those that closeInvalid checks. expiresAt
// is when the first certificate of either side expires.
func (s *tlsLayer) track(c *tls.Conn, expiresAt time.Time, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	t := &expiringConn{Conn: c, raw: c.NetConn(), expiresAt: expiresAt, layer: s, chains: c.ConnectionState().VerifiedChains}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[t] = struct{}{}
	return t, nil
}

func (t *expiringConn) Close() error {
	t.layer.mu.Lock()
	delete(t.layer.open, t)
	t.layer.mu.Unlock()
	return t.Conn.Close()
}

// closeInvalid closes connections whose certificates are no longer valid, until done is closed. Raft then
// opens others, with new certificates.
func (s *tlsLayer) closeInvalid(done <-chan struct{}) {
	for ticks := time.Tick(expiryCheckEvery); ; {
		select {
		case <-done:
			return
		case <-ticks:
		}
		now := s.certs.Now()
		var expired []*expiringConn
		s.mu.Lock()
		for c := range s.open {
			// A certificate has expired, or the CAs that vouched for the peer are no longer among the trusted ones.
			if now.After(c.expiresAt) || s.certs.CAsRemoved(c.chains) {
				expired = append(expired, c)
			}
		}
		s.mu.Unlock()
		for _, c := range expired {
			c.raw.Close() // below TLS, so nothing more is sent; the connection's user gets an error and calls Close
		}
	}
}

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

// expiredLook is how often the certificates of open connections are checked.
const expiredLook = time.Second

// tlsLayer is TLS on the connections of a cluster. Both sides show a certificate of the cluster's
// authority before anything else.
type tlsLayer struct {
	certs *certs.Source

	mu   sync.Mutex // guards open
	open map[*expiringConn]struct{}
}

// expiringConn is a connection that is closed when a certificate expires that it was made with,
// or the peer's CA is dropped. Raft keeps its connections for ever, and nobody would check them again.
type expiringConn struct {
	net.Conn
	raw net.Conn // below TLS
	end time.Time
	of  *tlsLayer

	chains [][]*x509.Certificate // of the peer
}

func newTLSLayer(c *certs.Source) *tlsLayer {
	if c == nil {
		return nil
	}
	return &tlsLayer{certs: c, open: make(map[*expiringConn]struct{})}
}

// accepted makes the handshake on a connection that another node has opened.
func (s *tlsLayer) accepted(raw net.Conn, bound time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	return s.keep(s.certs.Server(ctx, raw))
}

// dialled makes the handshake on a connection to the node at this address.
func (s *tlsLayer) dialled(raw net.Conn, address string, bound time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	return s.keep(s.certs.Client(ctx, raw, certs.HostOf(address)))
}

func (s *tlsLayer) keep(c *tls.Conn, end time.Time, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	t := &expiringConn{Conn: c, raw: c.NetConn(), end: end, of: s, chains: c.ConnectionState().VerifiedChains}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[t] = struct{}{}
	return t, nil
}

func (t *expiringConn) Close() error {
	t.of.mu.Lock()
	delete(t.of.open, t)
	t.of.mu.Unlock()
	return t.Conn.Close()
}

// sweep closes connections whose certificates are no longer valid, until done is closed. Raft then
// opens others, with new certificates.
func (s *tlsLayer) sweep(done <-chan struct{}) {
	for ticks := time.Tick(expiredLook); ; {
		select {
		case <-done:
			return
		case <-ticks:
		}
		now := s.certs.Now()
		var expired []*expiringConn
		s.mu.Lock()
		for c := range s.open {
			if now.After(c.end) || s.certs.Dropped(c.chains) {
				expired = append(expired, c)
			}
		}
		s.mu.Unlock()
		for _, c := range expired {
			c.raw.Close() // not a word more; its user, who sees it, closes the rest
		}
	}
}

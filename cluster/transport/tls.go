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

// accepted performs the TLS handshake on a connection that another node has opened.
func (s *tlsLayer) accepted(raw net.Conn, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.track(s.certs.Server(ctx, raw))
}

// dialled performs the TLS handshake on a connection that this node has opened to address.
func (s *tlsLayer) dialled(raw net.Conn, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.track(s.certs.Client(ctx, raw, certs.HostOf(address)))
}

// track takes the results of a handshake, and adds a successful connection to those that sweep checks. end is when the
// first certificate of either side expires.
func (s *tlsLayer) track(c *tls.Conn, end time.Time, err error) (net.Conn, error) {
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

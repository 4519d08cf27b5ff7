package transport

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/certs"
)

// This file opens and accepts the connections between nodes. A new connection goes through up to three steps before
// Raft gets it: the TLS handshake (tls.go), the greeting, and the proof of the node secret (secret.go).

const (
	// greetingMagic, followed by the cluster's id, is the greeting that the dialling node sends.
	greetingMagic = "FPRAFT1\n"
	// greetingTimeout is the least time that an incoming connection gets for all three steps.
	greetingTimeout = 5 * time.Second
)

// Options configure a node's connections to the other nodes.
type Options struct {
	ClusterID string
	Advertise string        // host:port at which the others reach this node
	Secret    string        // the node secret, which both sides must prove that they know; "" requires no proof
	Secrets   Keyring       // several secrets, which may change at run time; if not nil, Secret is ignored
	TLS       *certs.Source // nil means plain TCP
	Timeout   time.Duration // limits a connection attempt, and an exchange of small messages
	Log       hclog.Logger
}

// A Dialer connects to an address.
type Dialer func(address string, timeout time.Duration) (net.Conn, error)

// Connections is a Network over TCP. Only members of the same cluster can connect.
type Connections struct {
	*raft.NetworkTransport              // receives messages
	layer                  *streamLayer // dials and accepts the connections for both directions
	pools                  *pools       // sends messages, on a pool of connections for each address
}

// Open listens on the TCP address addr, and returns the node's Connections.
func Open(addr string, o Options) (*Connections, error) {
	adv, err := net.ResolveTCPAddr("tcp", o.Advertise)
	if err != nil {
		return nil, fmt.Errorf("resolve the Raft address that others use: %w", err)
	}
	if adv.IP == nil || adv.IP.IsUnspecified() {
		return nil, fmt.Errorf("others cannot reach Raft at %q: name an address of this node", o.Advertise)
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for Raft: %w", err)
	}
	return OpenOn(eagerListener{l}, adv, dialTCP, o), nil
}

// OpenOn is like Open, but uses the given listener and dialer, which need not be TCP.
func OpenOn(l net.Listener, advertised net.Addr, dial Dialer, o Options) *Connections {
	layer := newStreamLayer(l, advertised, dial, o)
	return &Connections{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer, Timeout: o.Timeout,
		// 1 turns off the library's pipeline, with which one refused append can stall a follower for ever.
		MaxRPCsInFlight: 1,
		Logger:          o.Log,
	}), layer, &pools{layer: layer, timeout: o.Timeout, byKey: map[poolKey]*raft.NetworkTransport{}}}
}

// StopListening frees the port without waiting for anything. It is for a process that is about to exit: a write that
// cannot be interrupted may keep that process alive.
func (c *Connections) StopListening() { c.layer.Listener.Close() }

// streamLayer implements raft.StreamLayer. It gives Raft only connections that have passed all three steps.
type streamLayer struct {
	net.Listener
	advertised net.Addr
	greeting   string  // greetingMagic and the cluster's id
	secrets    Keyring // nil if no proof of a secret is required
	ownAddress string  // proofs include it, so they can't be relayed to another node
	log        hclog.Logger
	tls        *tlsLayer // nil without TLS
	dial       Dialer
	timeout    time.Duration // as in Options

	greetings greetings     // accepted connections that are still being checked; their number is limited
	greeted   chan net.Conn // passes connections from greet to Accept
	done      chan struct{} // closed by Close
	once      sync.Once
	wg        sync.WaitGroup
}

func newStreamLayer(l net.Listener, advertised net.Addr, dial Dialer, o Options) *streamLayer {
	s := &streamLayer{
		Listener: l, advertised: advertised, greeting: greetingMagic + o.ClusterID, secrets: o.keyring(), ownAddress: o.Advertise, log: o.Log, tls: newTLSLayer(o.TLS), dial: dial,
		timeout: o.Timeout, greeted: make(chan net.Conn), done: make(chan struct{}),
	}
	s.wg.Go(s.accept)
	if s.tls != nil {
		s.wg.Go(func() { s.tls.closeInvalid(s.done) })
	}
	return s
}

// accept accepts connections until the listener is closed, and checks each on a goroutine of its own.
func (s *streamLayer) accept() {
	for {
		c, err := s.Listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			s.log.Warn("accepting a Raft connection failed", "error", err)
			select {
			case <-time.After(100 * time.Millisecond): // most likely, the process is out of file descriptors
			case <-s.done:
				return
			}
			continue
		}
		if !s.greetings.add(c) { // the layer has been closed
			c.Close()
			continue
		}
		s.wg.Go(func() { s.greet(c) })
	}
}

// greet hands an accepted connection to Raft if it comes from a node of this cluster, and closes it otherwise.
func (s *streamLayer) greet(raw net.Conn) {
	c, ours := s.verifyPeer(raw)
	s.greetings.remove(raw)
	if !ours {
		c.Close()
		return
	}
	// The peer is a member, so from now on a waiting read retries by a timer (eager.go).
	if eager, ok := raw.(*eagerConn); ok {
		eager.interval = requestInterval
	}
	select {
	case s.greeted <- c:
	case <-s.done:
		c.Close()
	}
}

// verifyPeer takes an accepted connection through the three steps, and reports whether it comes from a node of this
// cluster. Either way, the caller must use or close the returned connection, which may wrap c.
func (s *streamLayer) verifyPeer(c net.Conn) (_ net.Conn, ours bool) {
	timeout := max(greetingTimeout, 2*s.timeout) // for all steps together
	deadline := time.Now().Add(timeout)
	if s.tls != nil {
		secured, err := s.tls.handshakeAsServer(c, timeout) // logs its own failures
		if err != nil {
			return c, false
		}
		c = secured
	}
	c.SetReadDeadline(deadline)
	got := make([]byte, len(s.greeting))
	if _, err := io.ReadFull(c, got); err != nil {
		return c, false
	} else if string(got) != s.greeting {
		s.log.Warn("refused a Raft connection of another cluster", "from", c.RemoteAddr())
		return c, false
	}
	if s.secrets != nil {
		c.SetWriteDeadline(deadline)
		secret, err := proveAsListener(c, s.secrets.NodeSecrets(), s.greeting+s.ownAddress)
		if err != nil {
			s.log.Warn("refused a Raft connection", "from", c.RemoteAddr(), "error", err)
			return c, false
		}
		c = &provenConn{c, s.secrets, secret} // a connection that fails once this secret is no longer accepted
	}
	c.SetDeadline(time.Time{})
	return c, true
}

func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.greeted:
		return c, nil
	case <-s.done:
		return nil, net.ErrClosed
	}
}

// Dial connects to another node. If there are node secrets, it returns a reconnectingConn, which reconnects by itself
// when a newer secret is added or its own is dropped.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if s.secrets == nil {
		c, _, err := s.connect(address, timeout)
		return c, err
	}
	c := &reconnectingConn{secrets: s.secrets, connect: func() (net.Conn, string, error) { return s.connect(address, timeout) }}
	if err := c.reconnect(); err != nil { // makes the first connection
		return nil, err
	}
	return c, nil
}

// connect dials a node and goes through the three steps. It returns the secret that both sides have proved, if any.
func (s *streamLayer) connect(address raft.ServerAddress, timeout time.Duration) (_ net.Conn, secret string, _ error) {
	c, err := s.dial(string(address), timeout)
	if err != nil {
		return nil, "", err
	}
	if s.tls != nil {
		secured, err := s.tls.handshakeAsClient(c, string(address), timeout)
		if err != nil {
			c.Close()
			return nil, "", err
		}
		c = secured
	}
	c.SetDeadline(time.Now().Add(timeout))
	_, err = io.WriteString(c, s.greeting)
	if err == nil && s.secrets != nil {
		secret, err = proveAsDialer(c, s.secrets.NodeSecrets(), s.greeting+string(address))
		c = &provenConn{c, s.secrets, secret}
	}
	if err != nil {
		c.Close()
		return nil, "", err
	}
	c.SetDeadline(time.Time{})
	return &sizedConn{Conn: c}, secret, nil
}

func dialTCP(address string, timeout time.Duration) (net.Conn, error) {
	d := net.Dialer{Timeout: timeout, KeepAlive: 5 * time.Second}
	c, err := d.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	return &eagerConn{socket: c.(socket), interval: answerInterval}, nil
}

// sizedConn extends the deadline of an exchange (a request and its answer) according to the request's size. Raft
// gives every exchange the same timeout, so over a slow link a message with large entries would time out and be
// sent again for ever. One goroutine uses a sizedConn at a time.
type sizedConn struct {
	net.Conn
	timeout time.Duration // the timeout that Raft set for the current exchange; 0 if it has none
	sent    int           // the bytes written in the current exchange
}

// sizedChunk is how many bytes are written between two extensions of the deadline.
const sizedChunk = 256 << 10

// SetDeadline starts a new exchange: Raft calls it before each one.
func (c *sizedConn) SetDeadline(t time.Time) error {
	c.sent, c.timeout = 0, time.Until(t)
	if t.IsZero() {
		c.timeout = 0
	}
	return c.Conn.SetDeadline(t)
}

// Write writes b in chunks. If the exchange has a timeout and has outgrown one chunk, each further chunk moves the
// deadline: to the timeout from now, plus the time that all bytes so far would take on the slowest link.
func (c *sizedConn) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		chunk := b[:min(len(b), sizedChunk)]
		if c.sent += len(chunk); c.timeout > 0 && c.sent > sizedChunk {
			if err := c.Conn.SetDeadline(time.Now().Add(c.timeout + timeToSend(c.sent))); err != nil {
				return n, err
			}
		}
		var k int
		k, err = c.Conn.Write(chunk)
		n, b = n+k, b[len(chunk):]
	}
	return n, err
}

func (s *streamLayer) Addr() net.Addr { return s.advertised }

func (s *streamLayer) Close() error {
	var err error
	s.once.Do(func() {
		close(s.done)
		err = s.Listener.Close()
		s.greetings.close()
		s.wg.Wait()
	})
	return err
}

// minLinkBytesPerSecond is the lowest throughput that a connection must have. A large message gets the time that it
// takes at this rate, in addition to the timeout for small messages.
const minLinkBytesPerSecond = 4 << 20

func timeToSend(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / minLinkBytesPerSecond
}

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

// Every connection begins with this and the greeting of the cluster.
const (
	greetingMagic = "FPRAFT1\n"
	// greetingTimeout is the least time that an incoming connection gets for all three steps.
	greetingTimeout = 5 * time.Second
)

// Options say how a node speaks to the others.
type Options struct {
	ClusterID string
	Advertise string        // host:port at which the others reach this node
	Secret    string        // both sides prove that they know it; "": nobody has to
	Secrets   Keyring       // takes the place of Secret, unless it is nil
	TLS       *certs.Source // nil: plain TCP
	Timeout   time.Duration // of a connection attempt, and of an exchange of small messages
	Log       hclog.Logger
}

// A Dialer connects to an address.
type Dialer func(address string, timeout time.Duration) (net.Conn, error)

// Connections are a Network over TCP. The members of one cluster can make them, and nobody else.
type Connections struct {
	*raft.NetworkTransport // receives
	layer                  *streamLayer
	pools                  *pools // send
}

// Open listens at an address.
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
	return OpenOn(l, adv, dialTCP, o), nil
}

// OpenOn is Open on a listener and a dialer, which need not be TCP.
func OpenOn(l net.Listener, advertised net.Addr, dial Dialer, o Options) *Connections {
	layer := newStreamLayer(l, advertised, dial, o)
	return &Connections{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer, Timeout: o.Timeout,
		MaxRPCsInFlight: 1, // with the library's pipeline, one refused append can wedge a follower for ever
		Logger:          o.Log,
	}), layer, &pools{layer: layer, timeout: o.Timeout, byKey: map[poolKey]*raft.NetworkTransport{}}}
}

// StopListening frees the port. It waits for nothing: the process is about to end, and a write
// that cannot be interrupted may keep the rest of it alive.
func (c *Connections) StopListening() { c.layer.Listener.Close() }

// streamLayer gives Raft those connections that are of this cluster.
type streamLayer struct {
	net.Listener
	advertised net.Addr
	greeting   string
	secrets    Keyring // nil: nobody has to prove anything
	own        string  // what the others dial: without it, a proof could be passed on to another node
	log        hclog.Logger
	tls        *tlsLayer // nil: no TLS
	dial       Dialer
	timeout    time.Duration // as in Options

	greetings greetings
	greeted   chan net.Conn
	done      chan struct{}
	once      sync.Once
	wg        sync.WaitGroup
}

func newStreamLayer(l net.Listener, advertised net.Addr, dial Dialer, o Options) *streamLayer {
	s := &streamLayer{
		Listener: l, advertised: advertised, greeting: greetingMagic + o.ClusterID, secrets: o.keyring(), own: o.Advertise, log: o.Log, tls: newTLSLayer(o.TLS), dial: dial,
		timeout: o.Timeout, greeted: make(chan net.Conn), done: make(chan struct{}),
	}
	s.wg.Go(s.accept)
	if s.tls != nil {
		s.wg.Go(func() { s.tls.sweep(s.done) })
	}
	return s
}

func (s *streamLayer) accept() {
	for {
		c, err := s.Listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			s.log.Warn("accepting a Raft connection failed", "error", err)
			select {
			case <-time.After(100 * time.Millisecond): // out of descriptors, most likely
			case <-s.done:
				return
			}
			continue
		}
		if !s.greetings.add(c) {
			c.Close()
			continue
		}
		s.wg.Go(func() { s.greet(c) })
	}
}

// greet hands the connection to Raft if it is of this cluster.
func (s *streamLayer) greet(raw net.Conn) {
	c, ours := s.welcome(raw)
	s.greetings.done(raw)
	if !ours {
		c.Close()
		return
	}
	select {
	case s.greeted <- c:
	case <-s.done:
		c.Close()
	}
}

// welcome hears who has connected, and says whether it is of this cluster. The
// connection that it returns is the one to use, or to close.
func (s *streamLayer) welcome(c net.Conn) (_ net.Conn, ours bool) {
	timeout := max(greetingTimeout, 2*s.timeout) // for all steps together
	deadline := time.Now().Add(timeout)
	if s.tls != nil {
		secured, err := s.tls.accepted(c, timeout) // which has said why not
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
		secret, err := proveAsListener(c, s.secrets.NodeSecrets(), s.greeting+s.own)
		if err != nil {
			s.log.Warn("refused a Raft connection", "from", c.RemoteAddr(), "error", err)
			return c, false
		}
		c = &provenConn{c, s.secrets, secret}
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

func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if s.secrets == nil {
		c, _, err := s.connect(address, timeout)
		return c, err
	}
	c := &renewedConn{secrets: s.secrets, connect: func() (net.Conn, string, error) { return s.connect(address, timeout) }}
	if err := c.renew(); err != nil {
		return nil, err
	}
	return c, nil
}

// connect opens a connection, and says which secret both sides have proved.
func (s *streamLayer) connect(address raft.ServerAddress, timeout time.Duration) (_ net.Conn, secret string, _ error) {
	c, err := s.dial(string(address), timeout)
	if err != nil {
		return nil, "", err
	}
	if s.tls != nil {
		secured, err := s.tls.dialled(c, string(address), timeout)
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
	return d.Dial("tcp", address)
}

// sizedConn gives a message the time that its size takes. Raft bounds every
// exchange alike, so that a follower behind by large entries on a slow link
// would be sent the same message for ever. One goroutine uses it at a time.
type sizedConn struct {
	net.Conn
	bound time.Duration // of this exchange, as Raft set it
	sent  int           // of this exchange
}

// sizedChunk is how much is written before the deadline is looked at again.
const sizedChunk = 256 << 10

func (c *sizedConn) SetDeadline(t time.Time) error {
	c.sent, c.bound = 0, time.Until(t)
	if t.IsZero() {
		c.bound = 0
	}
	return c.Conn.SetDeadline(t)
}

func (c *sizedConn) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		chunk := b[:min(len(b), sizedChunk)]
		if c.sent += len(chunk); c.bound > 0 && c.sent > sizedChunk {
			if err := c.Conn.SetDeadline(time.Now().Add(c.bound + timeToSend(c.sent))); err != nil {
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

// slowestLink is how many bytes per second a connection must carry. A large message is given
// the time that it takes at this rate, beside the bound for small ones.
const slowestLink = 4 << 20

func timeToSend(bytes int) time.Duration { return time.Duration(bytes) * time.Second / slowestLink }

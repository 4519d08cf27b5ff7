package transport

import (
	"errors"
	"net"
	"slices"
	"time"
)

// This file lets operators replace the node secret while connections are open. That is the secret which both sides of a
// new connection prove that they know. An operator first adds the new secret on all nodes, and then drops the old one.
// A connection stops working when its secret is dropped, so the side that dialled reconnects with the newest secret
// before that happens.

// A Keyring holds the secrets that a node accepts. Two nodes can connect if they have a secret in common.
type Keyring interface {
	// NodeSecrets returns one to four secrets, oldest first. It is called from any goroutine, for each read and write,
	// so it must be cheap.
	NodeSecrets() []string
}

type fixedSecrets []string

func (s fixedSecrets) NodeSecrets() []string { return s }

// keyring returns Secrets, or else a Keyring with Secret alone. It returns nil if neither is set.
func (o Options) keyring() Keyring {
	if o.Secrets == nil && o.Secret != "" {
		return fixedSecrets{o.Secret}
	}
	return o.Secrets
}

var errSecretDropped = errors.New("the connection was made with a node secret that has been dropped")

// provenConn is a connection on which a secret was proved. Reads and writes fail once the keyring drops that secret.
type provenConn struct {
	net.Conn
	secrets Keyring
	secret  string
}

func (c *provenConn) dropped() bool { return !slices.Contains(c.secrets.NodeSecrets(), c.secret) }

func (c *provenConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.dropped() { // checked after the read, which may have blocked for a long time
		return 0, errSecretDropped
	}
	return n, err
}

func (c *provenConn) Write(b []byte) (int, error) {
	if c.dropped() {
		return 0, errSecretDropped
	}
	return c.Conn.Write(b)
}

// reconnectEvery is how often a reconnectingConn reconnects while the other node lacks the newest secret.
const reconnectEvery = time.Second

// reconnectingConn is a dialled connection that switches to the newest secret by reconnecting between two exchanges.
// Raft pools its connections for ever, so it would otherwise lose a heartbeat or a vote on each of them when the old
// secret is dropped. One goroutine uses a reconnectingConn at a time.
type reconnectingConn struct {
	net.Conn
	secrets       Keyring
	connect       func() (_ net.Conn, secret string, _ error) // dials, and returns the secret that was proved
	secret        string                                      // the secret that was proved on Conn
	lastAttemptAt time.Time                                   // when the last attempt to connect ended
}

// SetDeadline is called by Raft at the start of each exchange. It first reconnects if the connection's secret has been
// dropped, or if there is a newer secret and the last attempt is at least reconnectEvery ago.
func (c *reconnectingConn) SetDeadline(t time.Time) error {
	secrets := c.secrets.NodeSecrets()
	// The secrets are oldest first: at < 0 means that c.secret was dropped, and any position but the last means that
	// there is a newer secret.
	if at := slices.Index(secrets, c.secret); at < 0 || at < len(secrets)-1 && time.Since(c.lastAttemptAt) >= reconnectEvery {
		_ = c.reconnect() // after a failure, the exchange uses the old connection, and reports any error
	}
	return c.Conn.SetDeadline(t)
}

// reconnect replaces the connection with a new one. If connecting fails, it keeps the old connection.
func (c *reconnectingConn) reconnect() error {
	next, secret, err := c.connect()
	c.lastAttemptAt = time.Now()
	if err != nil {
		return err
	}
	if c.Conn != nil {
		c.Conn.Close()
	}
	c.Conn, c.secret = next, secret
	return nil
}

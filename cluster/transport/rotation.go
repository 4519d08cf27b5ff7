package transport

import (
	"errors"
	"net"
	"slices"
	"time"
)

// A Keyring has the secrets that a node accepts. Two nodes connect if they have one in common.
type Keyring interface {
	// NodeSecrets returns one to four secrets, oldest first. Any goroutine calls it, for each read
	// and write, so it must be cheap.
	NodeSecrets() []string
}

type fixedSecrets []string

func (s fixedSecrets) NodeSecrets() []string { return s }

func (o Options) keyring() Keyring {
	if o.Secrets == nil && o.Secret != "" {
		return fixedSecrets{o.Secret}
	}
	return o.Secrets
}

var errSecretDropped = errors.New("the connection was made with a node secret that has been dropped")

// provenConn carries nothing more once the secret that it was made with has been dropped.
type provenConn struct {
	net.Conn
	secrets Keyring
	secret  string
}

func (c *provenConn) dropped() bool { return !slices.Contains(c.secrets.NodeSecrets(), c.secret) }

func (c *provenConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.dropped() { // afterwards: the read may have waited for long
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

// renewEvery is how often a connection is made anew while the other node lacks the newest secret.
const renewEvery = time.Second

// renewedConn is a dialled connection that moves to the newest secret between two exchanges. Raft
// pools its connections for ever, so it would otherwise lose a heartbeat or a vote on each of them
// when the old secret is dropped. One goroutine uses it at a time.
type renewedConn struct {
	net.Conn
	secrets Keyring
	connect func() (_ net.Conn, secret string, _ error)
	secret  string
	made    time.Time
}

// SetDeadline is how Raft begins an exchange.
func (c *renewedConn) SetDeadline(t time.Time) error {
	secrets := c.secrets.NodeSecrets()
	if at := slices.Index(secrets, c.secret); at < 0 || at < len(secrets)-1 && time.Since(c.made) >= renewEvery {
		_ = c.renew() // the exchange tries the old connection then, and reports what is wrong
	}
	return c.Conn.SetDeadline(t)
}

func (c *renewedConn) renew() error {
	next, secret, err := c.connect()
	c.made = time.Now()
	if err != nil {
		return err
	}
	if c.Conn != nil {
		c.Conn.Close()
	}
	c.Conn, c.secret = next, secret
	return nil
}

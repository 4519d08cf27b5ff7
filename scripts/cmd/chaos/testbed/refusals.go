//go:build linux

package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// refusalBound is generous, because the machine may be busy.
const refusalBound = 30 * time.Second

// checkRefusals returns an error unless a node of a secure cluster demands TLS and credentials on both
// ports, and takes only the admin for an admin. Otherwise a secure run could pass as a plain one.
func (c *Cluster) checkRefusals(ctx context.Context, n *Node) error {
	ctx, cancel := context.WithTimeout(ctx, refusalBound)
	defer cancel()
	expect := func(want int, what string, who Credentials, url string) error {
		got, _, err := who.get(ctx, url)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		if got != want {
			return fmt.Errorf("%s got status %d, not %d", what, got, want)
		}
		return nil
	}
	// A port that speaks TLS answers plain HTTP with a 400, or closes the connection.
	if status, _, err := c.Admin.get(ctx, "http://"+n.HTTP+"/v1/leases"); err == nil && status != http.StatusBadRequest {
		return fmt.Errorf("a request without TLS got status %d", status)
	}
	return errors.Join(
		expect(http.StatusUnauthorized, "a request without an auth token", Credentials{TLS: c.Admin.TLS}, n.URL()+"/v1/leases"),
		expect(http.StatusForbidden, "a worker's backup", c.Worker, n.URL()+"/v1/snapshot"),
		expect(http.StatusForbidden, "a watcher's backup", c.Watcher, n.URL()+"/v1/snapshot"),
		expect(http.StatusForbidden, "a flooder's backup", c.Flooder, n.URL()+"/v1/snapshot"),
		c.checkRaftPort(ctx, n),
	)
}

// checkRaftPort connects without a certificate. In TLS 1.3 the refusal comes after the client's handshake.
func (c *Cluster) checkRaftPort(ctx context.Context, n *Node) error {
	conn, err := (&tls.Dialer{Config: c.raftTLS}).DialContext(ctx, "tcp", n.Raft)
	if err != nil {
		return fmt.Errorf("no TLS on the Raft port: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, err = conn.Read(make([]byte, 1))
	if err == nil || !strings.Contains(err.Error(), "certificate required") { // crypto/tls has no type for a peer's alert
		return fmt.Errorf("the Raft port demands no certificate: %v", err)
	}
	return nil
}

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testca"
)

// certificates replaces those of a cluster's nodes. It also moves to new CAs, in the three steps that the manual gives.
type certificates struct {
	cluster *nodes.Cluster
	newest  []authority // of the API, and of Raft
}

// An authority is a CA for the files of the flags that begin with flagPrefix.
type authority struct {
	*testca.Authority
	flagPrefix string
	pem        []byte
}

// takeOver replaces the CAs of a cluster that has not started with some whose keys are known here.
func (c *certificates) takeOver() error {
	if err := c.addNewCAs(); err != nil {
		return err
	}
	if err := c.issue(); err != nil {
		return err
	}
	return c.dropOldCAs()
}

func (c *certificates) addNewCAs() error {
	c.newest = nil
	for _, prefix := range []string{"--tls-", "--raft-tls-"} {
		next, err := newAuthority(c.cluster.Dir, prefix)
		if err != nil {
			return err
		}
		c.newest = append(c.newest, next)
		file := flagValue(c.cluster.Nodes[0], prefix+"ca")
		old, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if err := replaceFile(file, slices.Concat(old, next.pem)); err != nil {
			return err
		}
	}
	return nil
}

func newAuthority(dir, flagPrefix string) (authority, error) {
	ca, err := testca.NewAuthority()
	if err != nil {
		return authority{}, err
	}
	file := filepath.Join(dir, "next-ca.crt")
	if err := ca.WriteFile(file); err != nil {
		return authority{}, err
	}
	pem, err := os.ReadFile(file)
	return authority{ca, flagPrefix, pem}, err
}

func (c *certificates) issue() error {
	now := time.Now()
	for _, ca := range c.newest {
		for _, n := range c.cluster.Nodes {
			dir, file := filepath.Split(flagValue(n, ca.flagPrefix+"cert"))
			_, _, err := ca.IssueFiles(dir, strings.TrimSuffix(file, ".crt"), now.Add(-time.Hour), now.AddDate(1, 0, 0), "127.0.0.1")
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *certificates) dropOldCAs() error {
	for _, ca := range c.newest {
		if err := replaceFile(flagValue(c.cluster.Nodes[0], ca.flagPrefix+"ca"), ca.pem); err != nil {
			return err
		}
	}
	c.cluster.TLS = &tls.Config{RootCAs: c.newest[0].Pool()}
	return nil
}

// awaitInUse waits until each node shows the API certificate that is in its file.
func (c *certificates) awaitInUse(ctx context.Context) error {
	return nodes.Each(c.cluster.Nodes, func(n *nodes.Node) error {
		pair, err := tls.LoadX509KeyPair(flagValue(n, "--tls-cert"), flagValue(n, "--tls-key"))
		if err != nil {
			return err
		}
		for !c.shows(ctx, n, pair.Leaf) {
			if err := sleep(ctx, 500*time.Millisecond); err != nil {
				return fmt.Errorf("%s does not show its new certificate: %w", n.Name, err)
			}
		}
		return nil
	})
}

func (c *certificates) shows(ctx context.Context, n *nodes.Node, want *x509.Certificate) bool {
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: c.newest[0].Pool()}}
	conn, err := dialer.DialContext(ctx, "tcp", n.HTTP)
	if err != nil {
		return false
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(want)
}

func flagValue(n *nodes.Node, name string) string { return n.Flags[slices.Index(n.Flags, name)+1] }

func replaceFile(path string, content []byte) error {
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

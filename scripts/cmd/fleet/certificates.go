package main

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testca"
)

// certificates moves a cluster to new CAs, in the three steps that the manual gives.
type certificates struct {
	cluster *nodes.Cluster
	next    []authority // of the API, and of Raft
}

// An authority is a new CA for the files of the flags that begin with flagPrefix.
type authority struct {
	*testca.Authority
	flagPrefix string
	pem        []byte
}

func (c *certificates) trustNewCAs() error {
	c.next = nil
	for _, prefix := range []string{"--tls-", "--raft-tls-"} {
		next, err := newAuthority(c.cluster.Dir, prefix)
		if err != nil {
			return err
		}
		c.next = append(c.next, next)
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
	for _, ca := range c.next {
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
	for _, ca := range c.next {
		if err := replaceFile(flagValue(c.cluster.Nodes[0], ca.flagPrefix+"ca"), ca.pem); err != nil {
			return err
		}
	}
	c.cluster.TLS = &tls.Config{RootCAs: c.next[0].Pool()}
	return nil
}

func flagValue(n *nodes.Node, name string) string { return n.Flags[slices.Index(n.Flags, name)+1] }

func replaceFile(path string, content []byte) error {
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

//go:build linux

package testbed

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
)

// Principals are the users of a cluster. If it is not secure, their credentials are all empty.
type Principals struct {
	Admin   Credentials // for operators' commands, and forced moves
	Worker  Credentials // for the clients that hold leases and write
	Watcher Credentials
	Flooder Credentials
}

// addPrincipals allows each principal only what its clients do. Lists and watches must cover all names,
// because the judges compare them with the whole state.
func (c *Cluster) addPrincipals() error {
	withToken := func(token string) Credentials {
		return Credentials{TLS: c.launcher.TLS, caFile: c.launcher.CAFile, token: token}
	}
	worker := slices.Concat(
		[]string{"--read="},
		allow("--acquire", "job-", "queue-", "shared-", "probe", "patient", "busy-", "holder", "ballast", "large", "kept-", "values", "held/", "guard"),
		allow("--write", "job-", "queue-", "shared-", "probe", "patient", "busy-", "holder/", "ballast/", "large", "recovered"),
	)
	workerToken, errWorker := c.launcher.AddPrincipal("worker", worker...)
	watcherToken, errWatcher := c.launcher.AddPrincipal("watcher", "--watch=")
	flooderToken, errFlooder := c.launcher.AddPrincipal("flooder", "--read=", "--watch=", "--acquire=flood", "--write=flood")
	c.Principals = Principals{
		Admin:   withToken(c.launcher.Token),
		Worker:  withToken(workerToken),
		Watcher: withToken(watcherToken),
		Flooder: withToken(flooderToken),
	}
	return errors.Join(errWorker, errWatcher, errFlooder)
}

func allow(flag string, prefixes ...string) (flags []string) {
	for _, prefix := range prefixes {
		flags = append(flags, flag+"="+prefix)
	}
	return flags
}

// copySecrets gives a node that has a user of its own a copy of each file that only its owner may read.
// The copies are not in the data directory, which faults wipe.
func (n *Node) copySecrets() error {
	if n.UID == 0 {
		return nil
	}
	dir := n.Dir + "-secrets"
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, flag := range []string{"--auth-file", "--tls-cert", "--tls-key", "--tls-ca", "--raft-tls-cert", "--raft-tls-key", "--raft-tls-ca"} {
		path := n.flagValue(flag)
		content, err := os.ReadFile(*path)
		if err != nil {
			return err
		}
		*path = filepath.Join(dir, filepath.Base(*path))
		if err := os.WriteFile(*path, content, 0o600); err != nil {
			return err
		}
		if err := os.Chown(*path, n.UID, n.UID); err != nil {
			return err
		}
	}
	return os.Chown(dir, n.UID, n.UID)
}

// flagValue points to the value of a flag that the node has.
func (n *Node) flagValue(flag string) *string { return &n.Flags[slices.Index(n.Flags, flag)+1] }

// secure adds the principals, and hands the nodes their files.
func (c *Cluster) secure() (err error) {
	if err := c.addPrincipals(); err != nil {
		return err
	}
	c.raftTLS, err = trusting(*c.Nodes[0].flagValue("--raft-tls-ca"))
	if err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if err := n.copySecrets(); err != nil {
			return err
		}
	}
	return nil
}

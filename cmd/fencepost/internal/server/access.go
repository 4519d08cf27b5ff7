package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi"
	"fencepost/httpapi/access"
)

// This file sets up a node's permissions and TLS.

// loadPermissions loads the permissions file into the node's settings, and reloads it on changes until ctx is done. If
// no file is configured, it returns nil, which lets every client do everything. In that case it fails if
// checkSafeWithoutAuth finds that unsafe.
func (c *Config) loadPermissions(ctx context.Context) (*access.Source, error) {
	cfg := &c.Node
	if c.AuthFile == "" {
		if err := c.checkSafeWithoutAuth(); err != nil {
			return nil, err
		}
		cfg.Logger.Warn("everybody who reaches this node may do everything: 'fencepost auth --help' shows how to change that")
		return nil, nil
	}
	s, err := access.Open(c.AuthFile, cfg.Logger.Named("access"))
	if err != nil {
		return nil, exit.UsageError(err)
	}
	go s.Run(ctx)
	// The file also holds the node secret, with which nodes prove to each other that they are nodes: in requests to the
	// API (SignRequest), and on Raft connections (RaftSecrets).
	cfg.SignRequest = func(r *http.Request) { httpapi.SignNode(s, r) }
	cfg.PermissionsRejected = s.Rejected // returns why the file on disk could not be reloaded, or nil
	cfg.RaftSecrets = s
	cfg.Permissions = cachedDigest(s)
	return s, nil
}

// cachedDigest returns a function that returns the digest of the permissions in use. The function caches the digest,
// because every client that polls the list of members needs it, and computing it is slow if there are many principals.
func cachedDigest(s *access.Source) func() string {
	type digested struct {
		policy *access.Policy
		digest string
	}
	var last atomic.Pointer[digested]
	return func() string {
		policy := s.Policy()
		known := last.Load()
		if known == nil || known.policy != policy { // a reload replaces the policy, so comparing pointers is enough
			known = &digested{policy, policy.Digest()}
			last.Store(known)
		}
		return known.digest
	}
}

// reloaders returns a reloader for each kind of file that the node reloads on SIGHUP. A reloader pairs the kind's name
// ("raft", "http" or "permissions") with the function that reloads it. Call reloaders after loadTLS.
func (c *Config) reloaders(permissions *access.Source) (all []reloader) {
	if s := c.Node.RaftTLS; s != nil {
		all = append(all, reloader{s.Use, s.Reload})
	}
	if s := c.Node.HTTPTLS; s != nil {
		all = append(all, reloader{s.Use, s.Reload})
	}
	if permissions != nil {
		all = append(all, reloader{"permissions", permissions.Reload})
	}
	return all
}

// checkSafeWithoutAuth checks a node that has no permissions file. It returns an error if other machines could connect
// to the API or Raft port without a client certificate, unless --insecure-no-auth allows that.
func (c *Config) checkSafeWithoutAuth() error {
	for _, port := range []struct{ address, clientCA, flag string }{{c.Node.HTTPAddr, c.HTTPTLS.ClientCA, "--tls-client-ca"}, {c.Node.RaftAddr, c.RaftTLS.CA, "--raft-tls-ca"}} {
		if port.clientCA == "" && !c.InsecureNoAuth && !isLoopback(port.address) {
			return exit.UsageError(fmt.Errorf("%s can be reached from other machines, and nobody would have to authenticate: "+
				"set --auth-file (see 'fencepost auth --help') or %s, or allow it with --insecure-no-auth", port.address, port.flag))
		}
	}
	return nil
}

// isLoopback reports whether only this machine can reach a host:port address. It also returns true for an empty or
// malformed address.
func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err != nil || host == "localhost" || ip != nil && ip.IsLoopback()
}

// loadTLS loads the node's certificates into c.Node. It fails if the TLS flags are incomplete, or a file is unusable.
func (c *Config) loadTLS() (err error) {
	cfg, api, raft, log := &c.Node, c.HTTPTLS, c.RaftTLS, c.Node.Logger
	raftFlagsIncomplete := raft != (certs.Files{}) && (raft.Cert == "" || raft.Key == "" || raft.CA == "")
	apiFlagsWithoutCert := api.Cert == "" && api != (certs.Files{})
	switch {
	case raftFlagsIncomplete:
		return exit.UsageError(errors.New("--raft-tls-cert, --raft-tls-key and --raft-tls-ca go together: all three or none"))
	case (api.Cert == "") != (api.Key == ""):
		return exit.UsageError(errors.New("--tls-cert and --tls-key go together: one of them is missing"))
	case apiFlagsWithoutCert:
		return exit.UsageError(errors.New("--tls-ca (or FENCEPOST_TLS_CA) and --tls-client-ca are of an API that is served over TLS: --tls-cert and --tls-key are missing"))
	}
	if raft.Cert != "" {
		raft.ClientCA = raft.CA // on the Raft port, the clients are other nodes, so the same CAs verify them
		cfg.RaftTLS, err = certs.Open(raft, certs.Options{Use: "raft", Host: certs.HostOf(cmp.Or(cfg.AdvertiseRaft, cfg.RaftAddr)), Logger: log.Named("tls")})
		if err != nil {
			return exit.UsageError(fmt.Errorf("TLS for Raft: %w", err))
		}
	}
	if api.Cert != "" {
		cfg.HTTPTLS, err = certs.Open(api, certs.Options{Use: "http", Host: certs.HostOf(cfg.HTTPAddr), Logger: log.Named("tls")})
		if err != nil {
			return exit.UsageError(fmt.Errorf("TLS for HTTP: %w", err))
		}
	}
	return nil
}

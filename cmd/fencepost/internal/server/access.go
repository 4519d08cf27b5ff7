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

// usePermissions has a server follow its file until ctx ends. Without a file it returns nil:
// everybody may do everything, if that is allowed.
func (c *Config) usePermissions(ctx context.Context) (*access.Source, error) {
	cfg := &c.Node
	if c.AuthFile == "" {
		if err := c.mayBeOpen(); err != nil {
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
	cfg.SignRequest = func(r *http.Request) { httpapi.SignNode(s, r) }
	cfg.PermissionsRejected = s.Rejected
	cfg.RaftSecrets = s
	cfg.Permissions = cachedDigest(s)
	return s, nil
}

// cachedDigest returns the digest of the permissions in use. Each client's poll of the members asks for it,
// and computing it takes longer the more principals there are.
func cachedDigest(s *access.Source) func() string {
	type digested struct {
		policy *access.Policy
		digest string
	}
	var last atomic.Pointer[digested]
	return func() string {
		policy := s.Policy()
		known := last.Load()
		if known == nil || known.policy != policy {
			known = &digested{policy, policy.Digest()}
			last.Store(known)
		}
		return known.digest
	}
}

// reloaders has one for each kind of file that the node uses. Call it after useTLS.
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

// mayBeOpen refuses to serve other machines by accident where nobody has to authenticate.
func (c *Config) mayBeOpen() error {
	for _, port := range []struct{ address, tls, flag string }{{c.Node.HTTPAddr, c.HTTPTLS.ClientCA, "--tls-client-ca"}, {c.Node.RaftAddr, c.RaftTLS.CA, "--raft-tls-ca"}} {
		if port.tls == "" && !c.InsecureNoAuth && !isLoopback(port.address) {
			return exit.UsageError(fmt.Errorf("%s can be reached from other machines, and nobody would have to authenticate: "+
				"set --auth-file (see 'fencepost auth --help') or %s, or allow it with --insecure-no-auth", port.address, port.flag))
		}
	}
	return nil
}

// isLoopback says whether only this machine can reach an address.
func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err != nil || host == "localhost" || ip != nil && ip.IsLoopback()
}

// useTLS opens the certificates of a node. What is half given or cannot be used refuses
// the start.
func (c *Config) useTLS() (err error) {
	cfg, api, raft, log := &c.Node, c.HTTPTLS, c.RaftTLS, c.Node.Logger
	switch {
	case raft != (certs.Files{}) && (raft.Cert == "" || raft.Key == "" || raft.CA == ""):
		return exit.UsageError(errors.New("--raft-tls-cert, --raft-tls-key and --raft-tls-ca go together: all three or none"))
	case (api.Cert == "") != (api.Key == ""):
		return exit.UsageError(errors.New("--tls-cert and --tls-key go together: one of them is missing"))
	case api.Cert == "" && api != (certs.Files{}):
		return exit.UsageError(errors.New("--tls-ca (or FENCEPOST_TLS_CA) and --tls-client-ca are of an API that is served over TLS: --tls-cert and --tls-key are missing"))
	}
	if raft.Cert != "" {
		raft.ClientCA = raft.CA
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

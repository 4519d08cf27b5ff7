package server

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
)

// Check validates a node's settings without starting the node. It returns an error for settings that Run would refuse
// on every machine. It opens no port and no data directory. A missing file is not an error, because Check may run on a
// different machine than the node.
func Check(c Config) error {
	c.setSingleNodeDefaults()
	_, badLogLevel := c.Log.newLogger(io.Discard, "")
	errs := []error{badLogLevel, c.checkListeners(), checkProfileAddress(c.PprofAddr), c.checkPermissions()}
	if c.MemoryLimit != "" {
		_, err := parseBytes(c.MemoryLimit)
		errs = append(errs, err)
	}
	// Complete c.Node as Run would, but with placeholders, so that it can be validated.
	c.Node.Logger = hclog.NewNullLogger()
	c.Node.Exit = func(string) {}
	c.Node.HTTPAddr = cmp.Or(c.AdvertiseHTTP, c.Node.HTTPAddr)
	errs = append(errs, unlessMissing(c.loadTLS()))
	if c.HTTPTLS.Cert != "" && c.Node.HTTPTLS == nil {
		// The API is to use TLS, but its files could not be loaded. Validate only checks whether this field is nil, so
		// an empty placeholder will do.
		c.Node.HTTPTLS = new(certs.Source)
	}
	return errors.Join(append(errs, c.Node.Validate())...)
}

// unlessMissing returns err, or nil if err is about a missing file.
func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (c *Config) checkPermissions() error {
	if c.AuthFile == "" {
		return c.checkSafeWithoutAuth()
	}
	_, err := access.Load(c.AuthFile)
	return unlessMissing(err)
}

// checkListeners returns an error if a listen address is invalid, or two of them conflict.
func (c *Config) checkListeners() error {
	hostsByPort := map[int][]string{}
	for _, address := range []string{c.Node.HTTPAddr, c.Node.RaftAddr, c.ProbeAddr, c.PprofAddr} {
		if address == "" {
			continue
		}
		host, service, badAddress := net.SplitHostPort(address)
		port, badPort := net.LookupPort("tcp", service)
		if err := cmp.Or(badAddress, badPort); err != nil {
			return fmt.Errorf("can't listen on %s: %w", address, err)
		}
		for _, other := range hostsByPort[port] {
			// Two listeners on one port conflict if they have the same host, or if either uses all interfaces. Port 0
			// means any free port, and never conflicts.
			if port != 0 && (host == other || isWildcard(host) || isWildcard(other)) {
				return fmt.Errorf("can't listen on port %d twice", port)
			}
		}
		hostsByPort[port] = append(hostsByPort[port], host)
	}
	return nil
}

// isWildcard reports whether listening on host means listening on all interfaces.
func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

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

// Check says why Run would refuse these settings on any machine. It opens no port and no data directory.
// A file that does not exist is no error, since the node's machine may have it.
func Check(c Config) error {
	c.defaultAlone()
	_, badLog := c.Log.newLogger(io.Discard, "", nil)
	errs := []error{badLog, c.checkListeners(), checkProfileAddress(c.PprofAddr), c.checkPermissions()}
	if c.MemoryLimit != "" {
		_, err := parseBytes(c.MemoryLimit)
		errs = append(errs, err)
	}
	c.Node.Logger = hclog.NewNullLogger()
	c.Node.Exit = func(string) {}
	c.Node.HTTPAddr = cmp.Or(c.AdvertiseHTTP, c.Node.HTTPAddr)
	errs = append(errs, unlessMissing(c.useTLS()))
	if c.HTTPTLS.Cert != "" && c.Node.HTTPTLS == nil {
		c.Node.HTTPTLS = new(certs.Source) // Validate asks only whether there is one
	}
	return errors.Join(append(errs, c.Node.Validate())...)
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (c *Config) checkPermissions() error {
	if c.AuthFile == "" {
		return c.mayBeOpen()
	}
	_, err := access.Load(c.AuthFile)
	return unlessMissing(err)
}

// checkListeners finds what would fail only when the node listens.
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
			if port != 0 && (host == other || isWildcard(host) || isWildcard(other)) {
				return fmt.Errorf("can't listen on port %d twice", port)
			}
		}
		hostsByPort[port] = append(hostsByPort[port], host)
	}
	return nil
}

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

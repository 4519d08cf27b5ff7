package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/await"
)

const (
	// resolveEvery is how often a name is looked up while it doesn't resolve, and resolveReminder how
	// often the log repeats that.
	resolveEvery    = 500 * time.Millisecond
	resolveReminder = 30 * time.Second
	// resolveQuiet is how long a lookup may take before the node says that it waits for it.
	resolveQuiet = time.Second
)

// ownAddress is an address of this node. If it has a name, that may come to exist only after the
// node has started, as in Kubernetes.
type ownAddress struct {
	flag, address string
	listens       bool // the name must be of this machine, and not still of its predecessor
}

// usable says why the address can't be used yet. What waiting can't cure is left to whoever uses it.
func (a ownAddress) usable(ctx context.Context) error {
	host, _, err := net.SplitHostPort(a.address)
	if err != nil || host == "" || net.ParseIP(host) != nil {
		return nil
	}
	if a.listens {
		var l net.Listener
		if l, err = new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0")); err == nil {
			return l.Close()
		}
	} else if _, err = net.DefaultResolver.LookupHost(ctx, host); err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", a.flag, a.address, err)
}

// usableSoon is usable without waiting long for a name server.
func (a ownAddress) usableSoon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resolveQuiet)
	defer cancel()
	return a.usable(ctx)
}

// await returns true once the address is usable, and false if ctx ends first. It tells failed each reason.
func (a ownAddress) await(ctx context.Context, log hclog.Logger, failed func(error)) bool {
	var said time.Time
	for err := a.usableSoon(ctx); err != nil && ctx.Err() == nil; err = a.usable(ctx) {
		failed(err)
		if time.Since(said) >= resolveReminder {
			said = time.Now()
			log.Warn("waiting for a name to resolve: check its spelling and your DNS", "error", err)
		}
		await.Sleep(ctx, resolveEvery)
	}
	if !said.IsZero() && ctx.Err() == nil {
		log.Info("the name resolves now", "address", a.address)
	}
	return ctx.Err() == nil
}

// AwaitHTTPAddr waits until the name in the API's listen address is one of this machine, and logs
// that it does. False: ctx has ended.
func AwaitHTTPAddr(ctx context.Context, log hclog.Logger, address string) bool {
	return ownAddress{"--http-addr", address, true}.await(ctx, log, func(error) {})
}

func (c *Config) raftAddresses() []ownAddress {
	return []ownAddress{{"--raft-addr", c.RaftAddr, true}, {"--advertise-raft", c.AdvertiseRaft, false}}
}

func (c *Config) advertisedAPI() ownAddress { return ownAddress{"--advertise-http", c.HTTPAddr, false} }

// awaitNames waits for addresses. Meanwhile Ready names the one that is missing.
func (n *Node) awaitNames(addresses ...ownAddress) bool {
	defer n.report.unresolved.Store(nil)
	for _, a := range addresses {
		if !a.await(n.life.closed, n.cfg.Logger, func(err error) { n.report.unresolved.Store(&err) }) {
			return false
		}
	}
	return true
}

// rejoin is join for a node that starts with its data. If it has to wait for a name, it joins in
// the background. It doesn't wait for the name of its API: its vote counts without that.
func (n *Node) rejoin() error {
	n.wg.Go(func() {
		if err := n.cfg.advertisedAPI().usable(n.life.closed); err != nil && n.life.closed.Err() == nil {
			n.cfg.Logger.Warn("the advertised name does not resolve here: other nodes need it to forward requests", "error", err)
		}
	})
	var err error
	for _, a := range n.cfg.raftAddresses() {
		err = errors.Join(err, a.usableSoon(n.life.closed))
	}
	if err == nil {
		if err = n.join(); !isUnresolved(err) {
			return err
		}
	}
	n.wg.Go(func() {
		if err := n.joinOnceResolved(); err != nil {
			n.cfg.broken(err)
		}
	})
	return nil
}

// joinOnceResolved returns nil, too, if the node is closed while it waits.
func (n *Node) joinOnceResolved() error {
	for n.awaitNames(n.cfg.raftAddresses()...) {
		err := n.join()
		if !isUnresolved(err) { // name servers may disagree for a while
			return err
		}
		n.cfg.Logger.Warn("a name has stopped resolving", "error", err)
		await.Sleep(n.life.closed, resolveEvery)
	}
	return nil
}

func isUnresolved(err error) bool {
	_, is := errors.AsType[*net.DNSError](err)
	return is
}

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

// This file makes a starting node wait until its own host names resolve. In Kubernetes, for example, a name may
// come to exist only after the node has started.

const (
	// resolveEvery is how often a name is looked up while it doesn't resolve. resolveReminder is how often the
	// warning about that is repeated.
	resolveEvery    = 500 * time.Millisecond
	resolveReminder = 30 * time.Second
	// resolveQuiet is how long the first lookup may take before the node reports that it is waiting.
	resolveQuiet = time.Second
)

// ownAddress is one of this node's addresses.
type ownAddress struct {
	flag, address string // the flag that sets it, and its host:port
	listens       bool   // the node listens on it, so the name must point to this machine, and not to where it ran before
}

// usable returns an error if the address has a host name that does not resolve yet. For a listen address, the name
// must also point to this machine. Faults that waiting can't cure, such as a malformed address, give nil: the code
// that uses the address reports them.
func (a ownAddress) usable(ctx context.Context) error {
	host, _, err := net.SplitHostPort(a.address)
	if err != nil || host == "" || net.ParseIP(host) != nil {
		return nil
	}
	if a.listens {
		// Listening on any free port (0) succeeds only if the name points to this machine.
		var l net.Listener
		if l, err = new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0")); err == nil {
			return l.Close()
		}
	} else if _, err = net.DefaultResolver.LookupHost(ctx, host); err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", a.flag, a.address, err)
}

// usableSoon is like usable, but waits at most resolveQuiet for the name server.
func (a ownAddress) usableSoon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resolveQuiet)
	defer cancel()
	return a.usable(ctx)
}

// await waits until the address is usable, and returns false if ctx is done first. It calls failed with the error
// of each failed check.
func (a ownAddress) await(ctx context.Context, log hclog.Logger, failed func(error)) bool {
	var lastWarned time.Time
	for err := a.usableSoon(ctx); err != nil && ctx.Err() == nil; err = a.usable(ctx) {
		failed(err)
		if time.Since(lastWarned) >= resolveReminder {
			lastWarned = time.Now()
			log.Warn("waiting for a name to resolve: check its spelling and your DNS", "error", err)
		}
		await.Sleep(ctx, resolveEvery)
	}
	if !lastWarned.IsZero() && ctx.Err() == nil {
		log.Info("the name resolves now", "address", a.address)
	}
	return ctx.Err() == nil
}

// AwaitHTTPAddr waits until the host name in the API's listen address points to this machine, and logs while it
// waits. It returns false if ctx is done first.
func AwaitHTTPAddr(ctx context.Context, log hclog.Logger, address string) bool {
	return ownAddress{flag: "--http-addr", address: address, listens: true}.await(ctx, log, func(error) {})
}

// raftAddresses returns the Raft address on which the node listens, and the one that it only advertises.
func (c *Config) raftAddresses() []ownAddress {
	return []ownAddress{
		{flag: "--raft-addr", address: c.RaftAddr, listens: true},
		{flag: "--advertise-raft", address: c.AdvertiseRaft},
	}
}

// advertisedAPI returns the API's address that the node advertises, which need not be one that it listens on.
func (c *Config) advertisedAPI() ownAddress {
	return ownAddress{flag: "--advertise-http", address: c.HTTPAddr}
}

// awaitNames waits until all addresses are usable, and returns false if the node is closed first. Meanwhile,
// Node.Ready reports the name that it is waiting for.
func (n *Node) awaitNames(addresses ...ownAddress) bool {
	defer n.report.resolveError.Store(nil)
	for _, a := range addresses {
		if !a.await(n.life.Closed, n.cfg.Logger, func(err error) { n.report.resolveError.Store(&err) }) {
			return false
		}
	}
	return true
}

// restartRaft starts Raft on a node whose data directory already belongs to a cluster. If a Raft address does not
// resolve yet, it returns nil, and starts Raft later in the background. For the API's name it only logs a
// warning, because the node's vote counts without that name.
func (n *Node) restartRaft() error {
	n.wg.Go(func() {
		if err := n.cfg.advertisedAPI().usable(n.life.Closed); err != nil && n.life.Closed.Err() == nil {
			n.cfg.Logger.Warn("the advertised name does not resolve here: other nodes need it to forward requests", "error", err)
		}
	})
	var err error
	for _, a := range n.cfg.raftAddresses() {
		err = errors.Join(err, a.usableSoon(n.life.Closed))
	}
	if err == nil {
		// Unless startRaft fails because of a name, its result is final.
		if err = n.startRaft(); !isUnresolved(err) {
			return err
		}
	}
	n.wg.Go(func() {
		if err := n.startRaftOnceResolved(); err != nil {
			n.cfg.fatal(err)
		}
	})
	return nil
}

// startRaftOnceResolved waits until the node's Raft addresses resolve, and then starts Raft. It also returns nil if
// the node is closed while it waits.
func (n *Node) startRaftOnceResolved() error {
	for n.awaitNames(n.cfg.raftAddresses()...) {
		err := n.startRaft()
		if !isUnresolved(err) { // a name can fail again, since name servers may disagree for a while
			return err
		}
		n.cfg.Logger.Warn("a name has stopped resolving", "error", err)
		await.Sleep(n.life.Closed, resolveEvery)
	}
	return nil
}

func isUnresolved(err error) bool {
	_, is := errors.AsType[*net.DNSError](err)
	return is
}

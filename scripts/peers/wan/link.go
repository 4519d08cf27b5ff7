// Package wan carries TCP connections over a link that delays and loses packets. Unlike a delaying proxy,
// it exposes them to the kernel's handshakes, congestion control and retransmissions.
//
// The link is a TUN device in a network namespace of its own, because not every kernel has netem.
// A proxy at each end connects it to loopback. It needs Linux and root.
package wan

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// These exist only in a link's namespace. The mirror turns a packet for remoteIP into one from remoteIP.
const (
	localIP  = "192.0.2.1"
	remoteIP = "192.0.2.2"
	exitPort = 7000
)

// A Link leads from a loopback port to one target.
type Link struct {
	mirror
	namespace   *namespace
	entry, exit net.Listener
	stop        context.CancelFunc
	running     sync.WaitGroup
}

// Check returns the reason why this process can't create links, or nil.
func Check() error {
	n, err := newNamespace()
	if err != nil {
		return err
	}
	return n.close()
}

// New returns a link that loses nothing yet. The caller must close it.
func New(target string, roundTrip time.Duration) (*Link, error) {
	n, err := newNamespace()
	if err != nil {
		return nil, err
	}
	l := &Link{namespace: n}
	if err := l.listen(); err != nil {
		return nil, errors.Join(err, n.close())
	}
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	dialExit := func() (net.Conn, error) { return l.dialExit(ctx) }
	dialTarget := func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", target) }
	l.running.Go(func() { l.reflect(n.device, roundTrip/2) })
	l.running.Go(func() { l.serve(ctx, l.entry, dialExit) })
	l.running.Go(func() { l.serve(ctx, l.exit, dialTarget) })
	return l, nil
}

func (l *Link) listen() (err error) {
	l.entry, err = net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	err = l.namespace.run(func() (err error) {
		l.exit, err = net.ListenTCP("tcp4", &net.TCPAddr{IP: net.ParseIP(localIP), Port: exitPort})
		return err
	})
	if err != nil {
		l.entry.Close()
	}
	return err
}

func (l *Link) dialExit(ctx context.Context) (conn net.Conn, err error) {
	exit := net.TCPAddr{IP: net.ParseIP(remoteIP), Port: exitPort}
	err = l.namespace.run(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp4", exit.String())
		return err
	})
	return conn, err
}

func (l *Link) serve(ctx context.Context, listener net.Listener, dial func() (net.Conn, error)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		l.running.Go(func() { l.forward(ctx, conn, dial) })
	}
}

// forward closes both connections when either ends. That is how the two sides learn of an error.
func (l *Link) forward(ctx context.Context, from net.Conn, dial func() (net.Conn, error)) {
	defer from.Close()
	to, err := dial()
	if err != nil {
		return
	}
	defer to.Close()
	ctx, ended := context.WithCancel(ctx)
	carry := func(destination, source net.Conn) {
		defer ended()
		_, _ = io.Copy(destination, source)
	}
	l.running.Go(func() { carry(to, from) })
	l.running.Go(func() { carry(from, to) })
	<-ctx.Done()
}

// Addr returns the loopback address that leads to the target.
func (l *Link) Addr() string { return l.entry.Addr().String() }

// Close ends all connections.
func (l *Link) Close() error {
	l.stop()
	err := errors.Join(l.entry.Close(), l.exit.Close(), l.namespace.device.Close())
	l.running.Wait()
	return errors.Join(err, l.namespace.handle.Close())
}

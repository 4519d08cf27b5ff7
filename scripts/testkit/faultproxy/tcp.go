package faultproxy

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// TCP relays connections to one server, and can cut, delay or silence them.
type TCP struct {
	listener net.Listener
	target   string
	silent   atomic.Bool
	delay    atomic.Int64  // nanoseconds
	done     chan struct{} // closed by Close

	mu     sync.Mutex // guards what follows
	open   map[net.Conn]struct{}
	closed bool
}

// NewTCP listens on a free port of 127.0.0.1. The target is host:port.
func NewTCP(target string) (*TCP, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &TCP{listener: listener, target: target, done: make(chan struct{}), open: make(map[net.Conn]struct{})}
	go p.accept()
	return p, nil
}

// Port returns the port that clients connect to.
func (p *TCP) Port() int { return p.listener.Addr().(*net.TCPAddr).Port }

// Cut closes a random connection, and says whether there was one.
func (p *TCP) Cut() bool {
	var victim net.Conn
	p.mu.Lock()
	for victim = range p.open {
		break
	}
	delete(p.open, victim)
	p.mu.Unlock()
	if victim == nil {
		return false
	}
	victim.Close()
	return true
}

// Silence drops all data from now on, in both directions, like a pulled cable. No connection
// breaks before Close, and new ones are accepted.
func (p *TCP) Silence() { p.silent.Store(true) }

// Delay holds each piece of data for so long, in both directions. A new connection first waits for
// a round trip, as for TCP's handshake.
func (p *TCP) Delay(oneWay time.Duration) { p.delay.Store(int64(oneWay)) }

// Close stops listening, and cuts all connections.
func (p *TCP) Close() {
	p.listener.Close()
	p.mu.Lock()
	if !p.closed {
		close(p.done)
	}
	p.closed = true
	p.mu.Unlock()
	for p.Cut() {
	}
}

func (p *TCP) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		go p.relay(client)
	}
}

func (p *TCP) relay(client net.Conn) {
	defer client.Close()
	time.Sleep(2 * time.Duration(p.delay.Load()))
	server, err := net.Dial("tcp", p.target)
	if err != nil {
		return
	}
	defer server.Close()
	if !p.track(client) {
		return
	}
	defer p.forget(client)
	go func() {
		p.pump(client, server)
		client.Close()
	}()
	p.pump(server, client)
}

// pump copies until one side fails. A silent proxy hides that from the other side.
func (p *TCP) pump(to io.Writer, from io.Reader) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if p.silent.Load() {
			io.Copy(io.Discard, from)
			<-p.done
			return
		}
		time.Sleep(time.Duration(p.delay.Load()))
		_, writeErr := to.Write(buffer[:n])
		if err != nil || writeErr != nil {
			return
		}
	}
}

// track returns false if the proxy is closed.
func (p *TCP) track(client net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.open[client] = struct{}{}
	return true
}

func (p *TCP) forget(client net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, client)
}

package faultproxy

import (
	"io"
	"net"
	"sync"
)

// TCP relays connections to one server, and can cut them.
type TCP struct {
	listener net.Listener
	target   string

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
	p := &TCP{listener: listener, target: target, open: make(map[net.Conn]struct{})}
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

// Close stops listening, and cuts all connections.
func (p *TCP) Close() {
	p.listener.Close()
	p.mu.Lock()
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
		io.Copy(client, server)
		client.Close()
	}()
	io.Copy(server, client)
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

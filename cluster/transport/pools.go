package transport

import (
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

const (
	// idleConnections is how many idle connections to each node are kept for Raft's appends, heartbeats and votes.
	idleConnections = 3
	// maxPools keeps pools for members' former addresses from piling up. At this number, all pools are dropped.
	maxPools = 128
)

// pooledNetwork has the methods that Connections, the Network over TCP, offers in addition to those of any Network.
type pooledNetwork interface {
	// redial makes later messages to an address use new connections.
	redial(raft.ServerAddress)
	// sendExtraHeartbeat sends one of the heartbeats by which a leader confirms its leadership for reads. It is like
	// AppendEntries, but uses a separate pool. Otherwise reads could occupy all connections, and Raft's own heartbeats
	// would have to dial.
	sendExtraHeartbeat(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error
}

// pools holds the outgoing connections. Each pool is a raft.NetworkTransport that sends to one address. With a single
// NetworkTransport, connections could only be closed all at once, to and from all nodes.
type pools struct {
	layer   *streamLayer  // dials the connections
	timeout time.Duration // the timeout of an exchange

	mu    sync.Mutex                         // guards byKey
	byKey map[poolKey]*raft.NetworkTransport // nil after close
}

type poolKey struct {
	address raft.ServerAddress
	extra   bool // the address's second pool, for extra heartbeats and overlapping appends
}

// use runs one exchange on a pool. If the exchange fails before its timeout, the other node may have restarted, in
// which case the pool's other connections are dead too. So use then drops the pool, and reports that it did.
func (p *pools) use(key poolKey, exchange func(*raft.NetworkTransport) error) (dropped bool, err error) {
	pool, err := p.get(key)
	if err != nil {
		return false, err
	}
	began := time.Now()
	err = exchange(pool)
	if err == nil || time.Since(began) >= p.timeout {
		return false, err
	}
	p.drop(func(_ poolKey, other *raft.NetworkTransport) bool { return other == pool })
	return true, err
}

// get returns the pool for key, and creates it if necessary.
func (p *pools) get(key poolKey) (*raft.NetworkTransport, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byKey == nil {
		return nil, raft.ErrTransportShutdown
	}
	if pool := p.byKey[key]; pool != nil {
		return pool, nil
	}
	if len(p.byKey) >= maxPools {
		p.dropLocked(everyPool)
	}
	config := &raft.NetworkTransportConfig{
		Stream: dialOnly{p.layer, make(chan struct{})}, MaxPool: idleConnections, Timeout: p.timeout, Logger: p.layer.log,
	}
	if key.extra {
		// Keep a connection for each extra heartbeat and each overlapping append that may be in flight to one node.
		config.MaxPool = maxExtraHeartbeats + pipeline.Depth
	}
	p.byKey[key] = raft.NewNetworkTransportWithConfig(config)
	return p.byKey[key], nil
}

func everyPool(poolKey, *raft.NetworkTransport) bool { return true }

// drop removes the pools that match. Their idle connections are closed now, and the others when their exchanges end.
func (p *pools) drop(which func(poolKey, *raft.NetworkTransport) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropLocked(which)
}

func (p *pools) dropLocked(which func(poolKey, *raft.NetworkTransport) bool) {
	for key, pool := range p.byKey {
		if which(key, pool) {
			delete(p.byKey, key)
			_ = pool.Close()       // never fails
			go pool.CloseStreams() // may block: closing a TLS connection writes to it, with a timeout
		}
	}
}

func (p *pools) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropLocked(everyPool)
	p.byKey = nil
}

// dialOnly is the stream layer of a pool. It dials like the layer that it wraps, but accepts no connections.
type dialOnly struct {
	raft.StreamLayer
	closed chan struct{}
}

func (d dialOnly) Accept() (net.Conn, error) {
	<-d.closed
	return nil, net.ErrClosed
}

func (d dialOnly) Close() error {
	close(d.closed)
	return nil
}

// send runs one exchange on the address's main pool.
func (c Connections) send(to raft.ServerAddress, exchange func(*raft.NetworkTransport) error) error {
	_, err := c.pools.use(poolKey{address: to}, exchange)
	return err
}

// AppendEntries implements raft.Transport.
func (c Connections) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	key := poolKey{address: to, extra: isOverlapping(args)}
	_, err := c.pools.use(key, func(pool *raft.NetworkTransport) error { return pool.AppendEntries(id, to, args, resp) })
	return err
}

// RequestPreVote implements raft.WithPreVote. Connections between followers are idle until an election, and one that
// has died meanwhile would cost an election timeout. So after a quick failure, it retries once on a new connection.
func (c Connections) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	exchange := func(pool *raft.NetworkTransport) error { return pool.RequestPreVote(id, to, args, resp) }
	dropped, err := c.pools.use(poolKey{address: to}, exchange)
	if dropped {
		return c.send(to, exchange)
	}
	return err
}

// RequestVote implements raft.Transport.
func (c Connections) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return c.send(to, func(pool *raft.NetworkTransport) error { return pool.RequestVote(id, to, args, resp) })
}

// InstallSnapshot implements raft.Transport.
func (c Connections) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return c.send(to, func(pool *raft.NetworkTransport) error { return pool.InstallSnapshot(id, to, args, resp, data) })
}

// TimeoutNow implements raft.Transport.
func (c Connections) TimeoutNow(id raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return c.send(to, func(pool *raft.NetworkTransport) error { return pool.TimeoutNow(id, to, args, resp) })
}

func (c Connections) sendExtraHeartbeat(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	_, err := c.pools.use(poolKey{address: to, extra: true}, func(pool *raft.NetworkTransport) error { return pool.AppendEntries(id, to, args, resp) })
	return err
}

func (c Connections) redial(address raft.ServerAddress) {
	c.pools.drop(func(key poolKey, _ *raft.NetworkTransport) bool { return key.address == address })
}

// CloseStreams closes all current connections. Later messages open new ones.
func (c Connections) CloseStreams() {
	c.pools.drop(everyPool)
	c.NetworkTransport.CloseStreams()
}

// Close stops listening and sending.
func (c Connections) Close() error {
	c.pools.close()
	return c.NetworkTransport.Close()
}

//go:build linux

// Package testbed is the cluster of a chaos run, and the means to break it: a network namespace
// with a packet filter, proxies that lose replies, a file system for each node, strace, and damage
// to files. Its Timeline records which nodes and links were impaired when.
package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/nodes"
)

const (
	httpPort    = 7001
	raftPort    = 7101
	AskBound    = 1500 * time.Millisecond // longer than a node asks others for its answer
	leaderBound = 20 * time.Second
	// keptEntries and keptBytes are more than any run makes: logs are never compacted, so
	// that each node's has every entry from the first.
	keptEntries = 100_000_000
	keptBytes   = 1 << 40
)

// A Cluster is three or five server processes with their clients' ways to them.
type Cluster struct {
	Principals
	Secure   bool
	Bin      string
	Dir      string // all that the run leaves behind
	Nodes    []*Node
	Recorder *check.Recorder // its clock is everybody's
	Proxies  []*ReplyProxy   // one before each node, or none
	Wall     *Firewall       // nil: we are in no namespace of our own
	Faults   *Timeline
	Distance time.Duration // the round trip that AddDistance has put between the nodes
	// Outlast prolongs a fault until a write commits, and reports whether none did. It is nil until the load runs.
	Outlast func(context.Context) (stalled bool)

	FirstRestore atomic.Int64 // when a restore was first asked for; 0: never

	launcher *nodes.Cluster
	raftTLS  *tls.Config // trusts the Raft CA, and has no certificate

	mu    sync.Mutex // guards ended
	ended []string   // processes that ended and were not meant to
}

// Config describes a cluster.
type Config struct {
	Bin     string
	Dir     string
	Size    int
	Inside  bool      // in a namespace of our own; outside one, the nodes take free ports
	Wall    *Firewall // nil outside a namespace
	Secure  bool      // with TLS on both ports, and permissions
	Compact bool      // the nodes compact their logs as usual, so no judge can read them
}

// NewCluster lays out a cluster; nothing is started.
func NewCluster(want Config) (*Cluster, error) {
	c := &Cluster{Bin: want.Bin, Dir: want.Dir, Recorder: check.NewRecorder(), Wall: want.Wall, Secure: want.Secure}
	c.Faults = &Timeline{Now: c.Recorder.Now}
	config := nodes.Config{Program: want.Bin, Count: want.Size, Dir: want.Dir, Host: nodeAddr, TLS: want.Secure, Permissions: want.Secure}
	if !want.Compact {
		config.Flags = []string{
			"--snapshot-entries", fmt.Sprint(keptEntries), "--snapshot-bytes", fmt.Sprint(keptBytes), "--trailing-entries", fmt.Sprint(keptEntries),
		}
	}
	if want.Inside {
		config.HTTPPort, config.RaftPort = httpPort, raftPort
	}
	var err error
	if c.launcher, err = nodes.New(config); err != nil {
		return nil, err
	}
	for i, launched := range c.launcher.Nodes {
		n := &Node{Node: launched, addr: nodeAddr(i), faults: c.Faults}
		n.OnCrash = func(state *os.ProcessState) { c.note(n, state.String()) }
		if want.Inside {
			n.UID = nodeUser(i)
		}
		c.Nodes = append(c.Nodes, n)
	}
	c.Faults.Nodes = c.Nodes
	if c.Secure {
		if err := c.secure(); err != nil {
			return nil, errors.Join(err, c.launcher.Close())
		}
	}
	return c, nil
}

// NewWorker returns a worker's client that begins at the i-th node. Its exchanges are recorded under the name.
func (c *Cluster) NewWorker(name string, i int, options ...client.Option) (*client.Client, error) {
	transport := &http.Transport{DisableCompression: true, TLSClientConfig: c.Worker.TLS}
	return c.Worker.NewClient(c.Endpoints(i), c.Recorder.Transport(name, transport), options...)
}

// Close stops the nodes, and releases their ports.
func (c *Cluster) Close() error { return errors.Join(c.Stop(), c.closeRelays(), c.launcher.Close()) }

func (c *Cluster) note(n *Node, how string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = append(c.ended, fmt.Sprintf("%s ended by itself: %s", n.Name, how))
}

// Crashes describes the processes that ended and were not meant to.
func (c *Cluster) Crashes() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.ended)
}

// Start starts all nodes and waits until they are ready. It fails if they are meant to be secure, and are not.
func (c *Cluster) Start(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if err := c.Whole(ctx); err != nil {
		return err
	}
	if !c.Secure {
		return nil
	}
	return nodes.Each(c.Nodes, func(n *Node) error {
		if err := c.checkRefusals(ctx, n); err != nil {
			return fmt.Errorf("%s is not secure: %w", n.Name, err)
		}
		return nil
	})
}

// Whole waits until every node runs and is ready.
func (c *Cluster) Whole(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.EnsureRunning(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Stop ends all nodes, at once so that the last are not left without a quorum.
func (c *Cluster) Stop() error { return nodes.Each(c.Nodes, (*Node).Terminate) }

// Endpoints are the URLs for clients, beginning with the i-th.
func (c *Cluster) Endpoints(i int) (urls []string) {
	for j := range c.Nodes {
		at := (i + j) % len(c.Nodes)
		if c.Proxies != nil {
			urls = append(urls, c.Proxies[at].url())
		} else {
			urls = append(urls, c.Nodes[at].URL())
		}
	}
	return urls
}

// Claim takes one of the nodes for an attack, nil if others have all of them.
func Claim(of ...*Node) *Node {
	for _, n := range of {
		if n.Claim() {
			return n
		}
	}
	return nil
}

// A Leadership is who leads, by its own word, and in which term.
type Leadership struct {
	Node *Node
	Term uint64
}

// Leader asks all nodes until one says of itself that it leads, in a term above.
func (c *Cluster) Leader(ctx context.Context, above uint64) (Leadership, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderBound)
	defer cancel()
	leader, term, err := c.launcher.WaitLeader(ctx, above)
	if err != nil {
		return Leadership{}, fmt.Errorf("no leader above term %d within %s", above, leaderBound)
	}
	return Leadership{c.Nodes[slices.Index(c.launcher.Nodes, leader)], term}, nil
}

// successorBound is how long a fault stays for another leader to be seen, beyond the
// time that it was meant to stay.
const successorBound = 5 * time.Second

// Successor waits for a leader in a term above; the zero leadership: none was seen,
// which may be another fault's doing.
func (c *Cluster) Successor(ctx context.Context, above uint64) Leadership {
	ctx, cancel := context.WithTimeout(ctx, successorBound)
	defer cancel()
	l, err := c.Leader(ctx, above)
	if err != nil {
		return Leadership{}
	}
	return l
}

// Succeeded says who followed a leader that was hit: the successor that was seen
// then, or whoever leads now in a later term.
func (c *Cluster) Succeeded(ctx context.Context, hit, seen Leadership) (evidence string, err error) {
	if seen.Node == nil {
		if seen, err = c.Leader(ctx, 0); err != nil {
			return "", err
		}
		if seen.Term <= hit.Term {
			return "", fmt.Errorf("%w: %s still leads in term %d", ErrMissed, seen.Node.Name, seen.Term)
		}
		return fmt.Sprintf("%s leads in term %d, after the fault", seen.Node.Name, seen.Term), nil
	}
	return fmt.Sprintf("%s led in term %d", seen.Node.Name, seen.Term), nil
}

// ClaimLeader takes the leader for an attack.
func (c *Cluster) ClaimLeader(ctx context.Context) (Leadership, error) {
	l, err := c.Leader(ctx, 0)
	if err == nil && !l.Node.Claim() {
		return l, ErrBusy
	}
	return l, err
}

// Others are the nodes but these.
func (c *Cluster) Others(than ...*Node) (list []*Node) {
	for _, n := range c.Nodes {
		if !slices.Contains(than, n) {
			list = append(list, n)
		}
	}
	return list
}

// Restartable are the nodes that are not spared.
func (c *Cluster) Restartable() []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return n.Spared })
}

// Names lists nodes for the report.
func Names(nodes []*Node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Name)
	}
	return strings.Join(all, " ")
}

// Status is what a node tells of the cluster, nil if nothing.
func Status(ctx context.Context, n *Node) *wire.Cluster {
	if !n.Running() {
		return nil
	}
	s, err := n.Status(ctx)
	if err != nil {
		return nil
	}
	return s
}

// Ask is one request of the admin to the API at host:port, on a connection of its own, with little patience.
func (c *Cluster) Ask(ctx context.Context, address, path string) (status int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, AskBound)
	defer cancel()
	scheme := "http://"
	if c.Secure {
		scheme = "https://"
	}
	return c.Admin.get(ctx, scheme+address+path)
}

var (
	ErrBusy   = errors.New("nothing to attack now")
	ErrMissed = errors.New("the fault did not land")
)

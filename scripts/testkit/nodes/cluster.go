package nodes

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Config describes a cluster. Only Program is required.
type Config struct {
	Program     string   // the fencepost binary
	Count       int      // 0: three
	Dir         string   // for data and logs; "": a temporary directory that Close removes
	Flags       []string // for every node
	Env         []string // added to every node's environment
	TLS         bool     // for the API and Raft; clients need no certificate
	Permissions bool     // see Access.Token and Cluster.AddPrincipal

	ClientTLS          *tls.Config        // for an API that the caller secures with flags of its own
	Host               func(i int) string // the loopback address of the node with this index; nil: 127.0.0.1
	HTTPPort, RaftPort int                // the same for all nodes, in a network namespace; 0: reserved ports
}

// StableFlags are for a test that relies on who leads. With the default timeouts, a busy
// machine causes elections, and a slow disk makes nodes exit.
func StableFlags() []string {
	return []string{"--heartbeat-timeout", "2s", "--election-timeout", "2s", "--leader-lease", "2s", "--disk-bound", "1h"}
}

// A Cluster is the nodes n1, n2 and so on.
type Cluster struct {
	Access
	Program string
	Dir     string
	Nodes   []*Node

	config  Config
	created int // how many nodes have got a name
	ca      authorities
	cleanup []func()
}

// New reserves ports and writes certificates and permissions. It starts nothing.
func New(config Config) (*Cluster, error) {
	if config.Program == "" || config.Count < 0 {
		return nil, errors.New("a cluster needs Config.Program, and a Count that is not negative")
	}
	config.Count = cmp.Or(config.Count, 3)
	c := &Cluster{config: config, Program: config.Program, Dir: config.Dir, Access: Access{TLS: config.ClientTLS}}
	if err := c.prepare(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) prepare() (err error) {
	if c.Dir == "" {
		if c.Dir, err = os.MkdirTemp("", "fencepost-nodes"); err != nil {
			return err
		}
		c.cleanup = append(c.cleanup, func() { os.RemoveAll(c.Dir) })
	}
	if c.config.TLS {
		if err := c.createAuthorities(); err != nil {
			return err
		}
	}
	if c.config.Permissions {
		c.AuthFile = filepath.Join(c.Dir, "auth.yaml")
		if c.Token, err = c.AddPrincipal("admin", "--admin", "--read=", "--write=", "--acquire=", "--watch="); err != nil {
			return err
		}
	}
	for range c.config.Count {
		if _, err := c.newNode(); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes {
		c.setPeers(n)
	}
	return nil
}

// Add prepares one more node, which joins the others when it is started.
func (c *Cluster) Add() (*Node, error) {
	n, err := c.newNode()
	if err == nil {
		c.setPeers(n)
	}
	return n, err
}

func (c *Cluster) newNode() (n *Node, err error) {
	name, host := fmt.Sprint("n", c.created+1), "127.0.0.1"
	if c.config.Host != nil {
		host = c.config.Host(c.created)
	}
	n = &Node{Program: c.config.Program, Dir: filepath.Join(c.Dir, name), Env: slices.Clone(c.config.Env), access: &c.Access}
	n.Name, n.Log = name, n.Dir+".log"
	if n.HTTP, err = c.address(host, c.config.HTTPPort); err != nil {
		return nil, err
	}
	if n.Raft, err = c.address(host, c.config.RaftPort); err != nil {
		return nil, err
	}
	if c.config.TLS {
		if n.Flags, err = c.issueCertificates(name, host); err != nil {
			return nil, err
		}
	}
	if c.config.Permissions {
		n.Flags = append(n.Flags, "--auth-file", c.AuthFile)
	}
	c.Nodes = append(c.Nodes, n)
	c.created++
	return n, nil
}

func (c *Cluster) address(host string, port int) (string, error) {
	if port == 0 {
		reserved, release, err := ReservePorts(0)
		if err != nil {
			return "", err
		}
		port, c.cleanup = reserved, append(c.cleanup, release)
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

func (c *Cluster) setPeers(n *Node) {
	n.Flags = slices.Concat([]string{"--peers", strings.Join(c.URLs(), ","), "--expect", strconv.Itoa(c.config.Count)}, n.Flags, c.config.Flags)
}

// URLs are the endpoints for a client.
func (c *Cluster) URLs() (urls []string) {
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	return urls
}

// Endpoints are the URLs as the value of --endpoints.
func (c *Cluster) Endpoints() string { return strings.Join(c.URLs(), ",") }

// Start starts the nodes that are not running, and waits until all are ready.
func (c *Cluster) Start(ctx context.Context) error { return startAll(ctx, c.Nodes) }

func startAll(ctx context.Context, nodes []*Node) error {
	for _, n := range nodes {
		if !n.Running() {
			if err := n.Start(); err != nil {
				return err
			}
		}
	}
	return waitReady(ctx, nodes)
}

func waitReady(ctx context.Context, nodes []*Node) error {
	// The others may never get ready without one that has failed.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return Each(nodes, func(n *Node) error {
		err := n.WaitReady(ctx)
		if err != nil {
			cancel()
		}
		return err
	})
}

// WaitLeader waits until a node says that it leads, in a term above the given one.
// If several do, it returns the one with the highest term.
func (c *Cluster) WaitLeader(ctx context.Context, above uint64) (leader *Node, term uint64, err error) {
	timeout := requestTimeout
	for {
		var mu sync.Mutex // guards leader, term and answered
		answered := false
		err := Each(c.Nodes, func(n *Node) error {
			if !n.Running() {
				return nil
			}
			s, err := n.status(ctx, timeout)
			mu.Lock()
			defer mu.Unlock()
			answered = answered || err == nil
			if err == nil && s.Leader == n.Name && s.Term > max(above, term) {
				leader, term = n, s.Term
			}
			return err
		})
		if leader != nil {
			return leader, term, nil
		}
		if !answered { // one paused node must not slow down the search
			timeout = nextTimeout(timeout, err)
		}
		if !sleep(ctx, 20*time.Millisecond) {
			return nil, 0, fmt.Errorf("no leader above term %d: %w", above, cmp.Or(err, ctx.Err()))
		}
	}
}

// WaitHealthy waits until every node is a healthy voter. A node is ready before that.
func (c *Cluster) WaitHealthy(ctx context.Context) error {
	timeout := requestTimeout
	for {
		s, err := c.Nodes[0].status(ctx, timeout)
		timeout = nextTimeout(timeout, err)
		if err == nil {
			healthy := 0
			for _, m := range s.Nodes {
				if m.Healthy && m.Role == "voter" {
					healthy++
				}
			}
			if healthy == len(c.Nodes) {
				return nil
			}
			err = fmt.Errorf("%+v", s.Nodes)
		}
		if !sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("not all nodes are healthy voters: %w", err)
		}
	}
}

// Close kills the nodes, releases their ports, and removes the directory if New created it.
func (c *Cluster) Close() error {
	err := Each(c.Nodes, (*Node).Kill)
	for _, f := range c.cleanup {
		f()
	}
	c.cleanup = nil
	return err
}

// Each calls do for all nodes at once, and waits for the results.
func Each[N any](nodes []N, do func(N) error) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { errs[i] = do(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

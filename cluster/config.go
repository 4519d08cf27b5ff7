package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/certs"
	"fencepost/cluster/datadir"
	"fencepost/cluster/transport"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Config says how a node runs. DefaultConfig has every field but the first
// block.
type Config struct {
	Name     string   // of this node, for people; unique in the cluster
	DataDir  string   // belongs to this node alone
	RaftAddr string   // host:port on which Raft listens
	HTTPAddr string   // host:port at which others reach this node's HTTP API
	Peers    []string // URLs of all nodes that form the cluster, this one included
	Expect   int      // how many nodes form it

	AdvertiseRaft string // host:port at which others reach Raft; "": RaftAddr

	RaftTLS *certs.Source // both ways, among members; nil: plain TCP
	HTTPTLS *certs.Source // of this node's API, and for its calls of others'; nil: plain HTTP
	// SignRequest proves to other nodes' APIs that a node sends the request; nil: they don't ask.
	SignRequest func(*http.Request)
	// Permissions is short, and equal on all nodes that use the same permissions; "": there are none.
	Permissions func() string
	// PermissionsRejected says why the permissions file on disk is not in use. It is nil without such a file.
	PermissionsRejected func() error
	// RaftSecret has to be the same on all nodes. Others are turned away from the Raft port; "":
	// whoever knows the cluster's id is let in.
	RaftSecret string
	// RaftSecrets takes the place of RaftSecret, unless it is nil. They may change while the node runs.
	RaftSecrets transport.Keyring

	// LeaderLease <= Heartbeat <= Election must hold. One that is at its default is lowered to fit.
	Heartbeat   time.Duration // a follower that hears nothing for so long stands for election
	Election    time.Duration // an election that takes longer is started again
	LeaderLease time.Duration // a leader that reaches no quorum for so long steps down
	Commit      time.Duration // an idle leader tells the commit index this often
	RPC         time.Duration // bound of one Raft connection attempt and exchange; a longer Election replaces it
	DiskBound   time.Duration // a write to the log that takes longer ends the process

	// MemoryUse is how much memory data takes, and how much it may take; limit 0: any.
	MemoryUse func() (used, limit uint64)
	// MeasureMemory brings MemoryUse up to date, which is expensive; nil: it always is.
	MeasureMemory func()

	MaxInFlightBytes int64 // commands that the leader has handed to Raft and not seen end
	MaxLeases        int   // live and ended
	MaxDataBytes     uint64
	MaxRequests      int // remembered
	ReservedRequests int // more than those, for deletes and releases: they make room
	MaxWatchers      int // at a time
	WatchHistory     int // events, and as many renewals, that are kept for watchers
	MaxQueue         int // waiters for one lease
	MaxWaiters       int // in all

	MaxHistoryBytes uint64 // on disk, of past holders and refused writes; 0: none are kept

	// WaiterGrace is how long a waiter whose client has gone keeps its place,
	// for the client to come back to.
	WaiterGrace time.Duration

	SnapshotEntries uint64        // entries after which the log is compacted,
	SnapshotBytes   uint64        // or bytes of log, or three times as many as the last snapshot has if those are more,
	SnapshotEvery   time.Duration // or time, if anything was applied
	TrailingEntries uint64        // entries kept behind a snapshot for followers,
	TrailingBytes   uint64        // but not more than about so many bytes, or as many as the snapshot has

	Version string // of this program, for people
	Logger  hclog.Logger
	// Exit ends the process at once; it is called from any goroutine when going
	// on would be wrong: a stalled disk, an entry that cannot be applied.
	Exit func(why string)
}

// DefaultConfig is the starting point of every node.
func DefaultConfig() Config {
	return Config{
		Expect:           3,
		Heartbeat:        defaultTimeout,
		Election:         defaultTimeout,
		LeaderLease:      defaultTimeout,
		Commit:           25 * time.Millisecond,
		RPC:              2 * time.Second,
		DiskBound:        5 * time.Second,
		Permissions:      func() string { return "" },
		MemoryUse:        func() (uint64, uint64) { return 0, 0 },
		MaxInFlightBytes: 16 << 20,
		MaxLeases:        2_000_000,
		MaxDataBytes:     2 << 30,
		MaxRequests:      1_000_000,
		ReservedRequests: 100_000,
		MaxQueue:         10_000,
		MaxWaiters:       100_000,
		WaiterGrace:      2 * time.Second,
		MaxWatchers:      10_000,
		WatchHistory:     65_536,
		MaxHistoryBytes:  256 << 20,
		SnapshotEntries:  500_000,
		SnapshotBytes:    64 << 20,
		SnapshotEvery:    time.Hour,
		TrailingEntries:  10_240,
		TrailingBytes:    32 << 20,
		Version:          "dev",
		Logger:           hclog.NewNullLogger(),
	}
}

// ErrConfig marks the error of opening a node with a Config that is not valid.
var ErrConfig = errors.New("configuration")

// Validate says what is wrong before anything is opened.
func (c *Config) Validate() error {
	c = new(c.withFittedTimeouts())
	var errs []error
	need := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	badName := fsm.CheckName(c.Name, 128) // it goes into headers
	need(badName == nil, "--name %v", badName)
	need(c.DataDir != "", "--data-dir is missing: the directory for this node's data")
	need(c.RaftAddr != "" && c.HTTPAddr != "", "an HTTP and a Raft address are needed")
	need(c.Expect >= 1, "--expect must be at least 1, not %d", c.Expect)
	need(len(c.Peers) >= c.Expect, "%d peers are named, but %d nodes are to form the cluster: name all of them, this one included", len(c.Peers), c.Expect)
	for _, addr := range []string{c.HTTPAddr, c.advertiseRaft()} {
		host, port, err := net.SplitHostPort(addr)
		ip := net.ParseIP(host)
		need(err == nil && host != "" && port != "" && port != "0" && (ip == nil || !ip.IsUnspecified()),
			"others cannot reach this node at %q: advertise a host:port of its own", addr)
	}
	for _, p := range c.Peers {
		u, err := url.Parse(p)
		need(err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "", "peer %q is not a URL like http://host:port", p)
		need(err != nil || c.HTTPTLS != nil || u.Scheme == "http", "peer %q is https, but this node has no certificate to serve its API with, and all nodes do the same", p)
		need(err != nil || c.HTTPTLS == nil || u.Scheme == "https", "peer %q is not https, but this node serves its API over TLS, and all nodes do the same", p)
	}
	need(c.Heartbeat >= 50*time.Millisecond, "--heartbeat-timeout %s is below 50ms", c.Heartbeat)
	need(c.Election >= c.Heartbeat, "--election-timeout %s is below --heartbeat-timeout %s", c.Election, c.Heartbeat)
	need(c.LeaderLease <= c.Heartbeat && c.LeaderLease >= 20*time.Millisecond, "--leader-lease %s is not between 20ms and --heartbeat-timeout %s", c.LeaderLease, c.Heartbeat)
	need(c.DiskBound >= 100*time.Millisecond, "--disk-bound %s is below 100ms", c.DiskBound)
	need(c.WaiterGrace >= 0, "--waiter-grace %s is negative", c.WaiterGrace)
	need(c.WatchHistory >= 1, "--watch-history must be at least 1 event, not %d", c.WatchHistory)
	need(c.MaxHistoryBytes == 0 || c.MaxHistoryBytes >= MinHistoryBytes && c.MaxHistoryBytes <= MaxHistoryBytes,
		"--max-history-bytes %d is neither 0 nor between %d (16 MiB) and %d (2 GiB)", c.MaxHistoryBytes, MinHistoryBytes, uint64(MaxHistoryBytes))
	need(c.Exit != nil, "Exit is not set")
	return errors.Join(errs...)
}

func (c *Config) advertiseRaft() string { return cmp.Or(c.AdvertiseRaft, c.RaftAddr) }

// httpURL is where others reach this node's API.
func (c *Config) httpURL() string { return c.url(c.HTTPAddr) }

// url is where a node's API is that others reach at this host:port: all nodes of a
// cluster serve it in the same way.
func (c *Config) url(address string) string {
	if c.HTTPTLS != nil {
		return "https://" + address
	}
	return "http://" + address
}

// ownRecord is this node as it wants to be recorded.
func (c *Config) ownRecord(id datadir.Identity) *fsmpb.Node {
	return &fsmpb.Node{
		Name: id.Name, Id: id.ID, RaftAddr: c.advertiseRaft(), HttpAddr: c.HTTPAddr,
		Voter: true, Version: c.Version, Understands: fsm.Understands,
	}
}

// certificates are those that this node has.
func (c *Config) certificates() []*certs.Source {
	return slices.DeleteFunc([]*certs.Source{c.RaftTLS, c.HTTPTLS}, func(s *certs.Source) bool { return s == nil })
}

// certificateError says that one of the node's certificates has expired, or is about to.
func (c *Config) certificateError() error {
	for _, cert := range c.certificates() {
		if err := cert.CheckValidity(); err != nil {
			return err
		}
	}
	return nil
}

// broken ends the process, since this replica must not go on.
func (c *Config) broken(err error) {
	c.Logger.Error("this replica cannot continue", "error", err)
	c.Exit(err.Error())
}

// warnOfOpenPort says once what anybody can do who reaches a Raft port without TLS.
func (c *Config) warnOfOpenPort() {
	host, _, err := net.SplitHostPort(c.RaftAddr)
	if ip := net.ParseIP(host); err != nil || c.RaftTLS != nil || host == "localhost" || ip != nil && ip.IsLoopback() {
		return
	}
	c.Logger.Warn("Raft listens without TLS: whoever reaches this port can change everything; keep it in a network that you trust, or see --raft-tls-cert", "raft", c.RaftAddr)
}

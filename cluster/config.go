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
	"fencepost/cluster/internal/compaction"
	"fencepost/cluster/internal/quota"
	"fencepost/cluster/transport"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Config holds a node's settings. Start from DefaultConfig, and set at least Name, DataDir, RaftAddr, HTTPAddr,
// Peers and Exit.
type Config struct {
	Name     string   // this node's human-readable name; unique in the cluster
	DataDir  string   // must not be shared with another node
	RaftAddr string   // host:port on which Raft listens
	HTTPAddr string   // host:port at which others reach this node's HTTP API
	Peers    []string // URLs of all nodes that form the cluster, this one included
	Expect   int      // how many nodes are needed to form a new cluster

	AdvertiseRaft string // host:port at which others reach Raft; "" means RaftAddr

	RaftTLS *certs.Source // mutual TLS between members; nil means plain TCP
	HTTPTLS *certs.Source // TLS for this node's API, and for its calls to other nodes' APIs; nil means plain HTTP
	// SignRequest signs a request to another node's API, to prove that the sender is a node. It is nil if the
	// APIs require no such proof.
	SignRequest func(*http.Request)
	// Permissions returns a short digest of the permissions in use, by which nodes can be compared. It returns ""
	// if no permissions are configured.
	Permissions func() string
	// PermissionsRejected returns why the permissions file on disk could not be loaded, or nil. The field is nil
	// if there is no such file.
	PermissionsRejected func() error
	// RaftSecret must be the same on all nodes: the Raft port refuses connections without it. If it is "",
	// anybody who knows the cluster's id may connect.
	RaftSecret string
	// RaftSecrets, if it is set, is used instead of RaftSecret. Its secrets may change while the node runs.
	RaftSecrets transport.Keyring

	// LeaderLease <= Heartbeat <= Election must hold. If Heartbeat or LeaderLease is left at its default, it is
	// lowered as far as that order requires.
	Heartbeat   time.Duration // a follower that hears no leader for this long stands for election
	Election    time.Duration // an election that takes longer is restarted
	LeaderLease time.Duration // a leader that reaches no majority for this long steps down
	Commit      time.Duration // an idle leader sends its commit index this often
	RPC         time.Duration // timeout of one Raft dial or exchange; raised to Election if that is longer
	DiskBound   time.Duration // the process exits if a write to the log takes longer than this

	quota.Limits // on the size of the state, such as MaxLeases

	MaxInFlightBytes int64 // total size of the commands that the leader has accepted, and Raft has not yet answered
	WatchHistory     int   // events kept for watchers; renewals are counted separately, with the same limit

	MaxHistoryBytes uint64 // disk space for the history of past holders and refused writes; 0 turns it off

	// WaiterGrace is how long a waiter keeps its place in the queue after its client has disconnected, so that
	// the client can retry.
	WaiterGrace time.Duration

	compaction.Thresholds // when to take a Raft snapshot, and how much of the log to keep

	// SmallTokens lets a new cluster count its tokens from 1, which is easier to read in examples. It is unsafe: if
	// the cluster starts again empty, it issues the same tokens again (firstjump.go).
	SmallTokens bool
	// WallClock returns the date and time, by which the index jumps. No lease expires by it.
	WallClock func() time.Time

	Version string // this program's human-readable version
	Logger  hclog.Logger
	// Exit must end the process immediately. It is called, from any goroutine, when continuing would be wrong:
	// for example if the disk hangs, or an entry cannot be applied.
	Exit func(why string)
}

// MinTrailingEntries is the least number of entries that the log keeps after a snapshot.
const MinTrailingEntries = compaction.MinTrailingEntries

// DefaultConfig returns the default settings.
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
		MaxInFlightBytes: 16 << 20,
		WaiterGrace:      2 * time.Second,
		WatchHistory:     65_536,
		MaxHistoryBytes:  256 << 20,
		Thresholds:       compaction.DefaultThresholds(),
		WallClock:        time.Now,
		Version:          "dev",
		Logger:           hclog.NewNullLogger(),
		Limits: quota.Limits{
			MemoryUse:        func() (uint64, uint64) { return 0, 0 },
			MaxLeases:        2_000_000,
			MaxDataBytes:     2 << 30,
			MaxRequests:      1_000_000,
			ReservedRequests: 100_000,
			MaxWatchers:      10_000,
			MaxQueue:         10_000,
			MaxWaiters:       100_000,
		},
	}
}

// ErrConfig is wrapped by the error for opening a node with an invalid Config.
var ErrConfig = errors.New("configuration")

// Validate returns an error that lists every invalid setting, or nil. It opens nothing.
func (c *Config) Validate() error {
	c = new(c.withFittedTimeouts()) // check a copy, with the default timeouts lowered as described at Heartbeat
	var errs []error
	need := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	const maxNameBytes = 128 // the name is sent in HTTP headers
	badName := fsm.CheckName(c.Name, maxNameBytes)
	need(badName == nil, "--name %v", badName)
	need(c.DataDir != "", "--data-dir is missing: the directory for this node's data")
	need(c.RaftAddr != "" && c.HTTPAddr != "", "an HTTP and a Raft address are needed")
	need(c.Expect >= 1, "--expect must be at least 1, not %d", c.Expect)
	need(len(c.Peers) >= c.Expect, "%d peers are named, but %d nodes are to form the cluster: name all of them, this one included", len(c.Peers), c.Expect)
	for _, addr := range []string{c.HTTPAddr, c.advertiseRaft()} {
		host, port, err := net.SplitHostPort(addr)
		ip := net.ParseIP(host)
		isComplete := err == nil && host != "" && port != ""
		isWildcard := port == "0" || ip != nil && ip.IsUnspecified()
		need(isComplete && !isWildcard,
			"others cannot reach this node at %q: advertise a host:port of its own", addr)
	}
	for _, p := range c.Peers {
		u, err := url.Parse(p)
		need(err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "", "peer %q is not a URL like http://host:port", p)
		// A valid URL must be https if this node has a certificate for its API, and http otherwise.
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

// httpURL returns the URL at which others reach this node's API.
func (c *Config) httpURL() string { return c.url(c.HTTPAddr) }

// url returns the URL of the API at a host:port. It uses this node's scheme, because either all nodes of a
// cluster use TLS, or none does.
func (c *Config) url(address string) string {
	if c.HTTPTLS != nil {
		return "https://" + address
	}
	return "http://" + address
}

// ownRecord returns the member record that the state should have for this node.
func (c *Config) ownRecord(id datadir.Identity) *fsmpb.Node {
	return &fsmpb.Node{
		Name: id.Name, Id: id.ID, RaftAddr: c.advertiseRaft(), HttpAddr: c.HTTPAddr,
		// Every node asks to become a voter. Understands is the newest log format that this program can apply.
		Voter: true, Version: c.Version, Understands: fsm.Understands,
	}
}

// certificates returns those of the Raft and HTTP certificates that are configured.
func (c *Config) certificates() []*certs.Source {
	return slices.DeleteFunc([]*certs.Source{c.RaftTLS, c.HTTPTLS}, func(s *certs.Source) bool { return s == nil })
}

// certificateError returns an error if one of the node's certificates has expired, or is about to.
func (c *Config) certificateError() error {
	for _, cert := range c.certificates() {
		if err := cert.CheckValidity(); err != nil {
			return err
		}
	}
	return nil
}

// fatal logs an error after which this replica must not continue, and exits the process.
func (c *Config) fatal(err error) {
	c.Logger.Error("this replica cannot continue", "error", err)
	c.Exit(err.Error())
}

// warnOfOpenPort logs a warning if Raft listens without TLS on an address other than loopback.
func (c *Config) warnOfOpenPort() {
	host, _, err := net.SplitHostPort(c.RaftAddr)
	if ip := net.ParseIP(host); err != nil || c.RaftTLS != nil || host == "localhost" || ip != nil && ip.IsLoopback() {
		return
	}
	risk := "whoever reaches this port can change everything"
	if c.RaftSecret != "" || c.RaftSecrets != nil {
		risk = "the node secret keeps strangers out, but an eavesdropper learns all data, and whoever can alter the traffic can change that data"
	}
	c.Logger.Warn("Raft listens without TLS: "+risk+"; keep it in a network that you trust, or see --raft-tls-cert", "raft", c.RaftAddr)
}

// Package server puts a node and its HTTP API together, and runs them: one node for
// 'fencepost server', or a whole cluster in one process for 'fencepost dev'.
package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/httpapi"
)

// drainTimeout is how long a stopping node waits for HTTP requests in flight to finish.
const drainTimeout = 5 * time.Second

// exitBroken is the exit status of a node that can't continue safely, because its disk hangs or fails, or it can't
// apply an entry.
const exitBroken = 70

// Config holds the settings of 'fencepost server'. Most fields are the values of flags.
type Config struct {
	Node             cluster.Config // its HTTPAddr is the listen address; AdvertiseHTTP, if set, is what others use
	Limits           httpapi.Limits
	AdvertiseHTTP    string
	HTTPTLS, RaftTLS certs.Files
	AuthFile         string
	InsecureNoAuth   bool   // allow other machines to connect without authentication
	MemoryLimit      string // such as 512MiB
	JoinOnly         bool   // a node without data may join a cluster, but not form a new one
	ProbeAddr        string // where to serve /livez and /readyz over plain HTTP; "" for nowhere
	PprofAddr        string // where to serve Go's profiles; "" for nowhere
	Log              Log
	Hangups          <-chan os.Signal // receives SIGHUP, which makes the node reload its files; see CatchSignals
}

// Log holds the values of --log-level and --log-json.
type Log struct {
	Level string
	JSON  bool
}

// Run runs a node until ctx is done, and logs to writer. It also changes process-wide state: the memory limit, and the
// global sink for Raft's metrics. If the node can't continue safely, it exits the process with exitBroken.
func Run(ctx context.Context, c Config, writer *logwriter.Writer) error {
	c.setSingleNodeDefaults()
	if err := limitMemory(c.MemoryLimit, usableMemory(memlimit.FromCgroup, memlimit.FromSystem)); err != nil {
		return err
	}
	writer.SetJSON(c.Log.JSON)
	log, err := c.Log.newLogger(writer, c.Node.Name)
	if err != nil {
		return err
	}
	// memoryUse reports the live heap as of the last garbage collection, so the node runs one to get a fresh figure.
	c.Node.Logger, c.Node.MemoryUse, c.Node.MeasureMemory = log, memoryUse, runtime.GC
	permissions, err := c.loadPermissions(ctx) // nil if there is no permissions file
	if err != nil {
		return err
	}
	// From here on, c.Node.HTTPAddr is the address that others use, as package cluster expects.
	listen := c.Node.HTTPAddr
	c.Node.HTTPAddr = cmp.Or(c.AdvertiseHTTP, listen)
	if err := c.loadTLS(); err != nil {
		return err
	}
	if err := c.checkJoinOnly(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	// This comes before the node listens. Otherwise nodes that start together would wait for each other's answers.
	if err := cluster.CheckPeerVersions(ctx, c.Node); err != nil {
		return err
	}
	go reloadOnHangup(ctx, c.Hangups, log, c.reloaders(permissions))
	if c.PprofAddr != "" {
		stop, err := serveProfiles(c.PprofAddr)
		if err != nil {
			return err
		}
		defer stop()
	}
	return serveNode(ctx, listen, c.ProbeAddr, c.Node, httpapi.Options{Limits: c.Limits, Access: permissions}, processMetrics(log), writer.CatchUp, unwrapped)
}

// unwrapped returns the node as it is. Pass it to serveNode as wrap if no calls need to be intercepted.
func unwrapped(node *cluster.Node) httpapi.Node { return node }

// newLogger returns a logger with these settings.
func (o Log) newLogger(to io.Writer, name string) (hclog.Logger, error) {
	return o.newLoggerExcluding(to, name, nil)
}

// newLoggerExcluding returns a logger that drops the messages for which exclude returns true. exclude may be nil.
func (o Log) newLoggerExcluding(to io.Writer, name string, exclude func(hclog.Level, string, ...any) bool) (hclog.Logger, error) {
	l := hclog.LevelFromString(o.Level)
	if l == hclog.NoLevel {
		return nil, exit.UsageError(fmt.Errorf("log level %q is none of trace, debug, info, warn, error", o.Level))
	}
	return hclog.New(&hclog.LoggerOptions{Name: name, Level: l, JSONFormat: o.JSON, Output: to, Exclude: exclude}), nil
}

// serveNode runs one node and its HTTP API until ctx is done. raftMetrics has the metrics of the whole process,
// including the Raft library's. flushLog is called before a broken node exits the process. The API calls the node
// through the result of wrap, which lets 'fencepost dev --control' intercept those calls for tests.
func serveNode(ctx context.Context, listen, probeAddr string, cfg cluster.Config, opts httpapi.Options, raftMetrics prometheus.Gatherer, flushLog func(), wrap func(*cluster.Node) httpapi.Node) error {
	// Wait until the listen address resolves to this machine. That fails only if ctx is done.
	if !cluster.AwaitHTTPAddr(ctx, cfg.Logger, listen) {
		return nil
	}
	// Listen before opening the node, because a node that is looking for its cluster must be able to answer its peers.
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return fmt.Errorf("listen for HTTP: %w", err)
	}
	log := cfg.Logger
	cfg.Exit = func(why string) {
		log.Error("this node ends itself: exiting", "why", why)
		l.Close()
		flushLog()
		os.Exit(exitBroken)
	}
	node, err := cluster.Open(cfg)
	if err != nil {
		l.Close()
		if errors.Is(err, cluster.ErrConfig) {
			return exit.UsageError(err)
		}
		return err
	}
	problems, stopWatching := startProblemMetrics(node, cfg, opts.Access)
	defer stopWatching()
	opts.Gatherer = prometheus.Gatherers{node.Metrics(), withoutLeaderGaugesOnFollower(raftMetrics, node), problems}
	server, handler, accepting := newAPIServer(l, node, wrap(node), cfg, opts)
	defer handler.Close()
	stopProbes, err := serveProbes(probeAddr, node, server)
	if err != nil {
		return errors.Join(err, l.Close(), node.Close())
	}
	defer stopProbes()
	served := make(chan error, 1)
	go func() { served <- server.Serve(accepting) }()
	log.Info("serving", "http", cfg.HTTPAddr, "raft", cfg.RaftAddr, "data", cfg.DataDir, "version", cfg.Version)
	select {
	case err = <-served:
		return errors.Join(fmt.Errorf("serve HTTP: %w", err), node.Close())
	case <-ctx.Done():
	}
	log.Info("stopping: handing over what can be handed over")
	stopWatching()
	err = node.Close() // hands over leadership; from here on, new requests are answered with a refusal
	drain, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if drainErr := server.Shutdown(drain); drainErr != nil {
		server.Close()
	}
	<-served
	return err
}

// newAPIServer returns the HTTP server and handler of a node's API, and the listener to serve, which is l, wrapped in
// TLS if that is configured. served is what the API calls: node itself, or a wrapper around it.
func newAPIServer(l net.Listener, node *cluster.Node, served httpapi.Node, cfg cluster.Config, opts httpapi.Options) (*http.Server, *httpapi.Handler, net.Listener) {
	opts.Logger, opts.Version, opts.TLS, opts.Address = cfg.Logger.Named("http"), cfg.Version, cfg.HTTPTLS, cfg.HTTPAddr
	opts.Peers = node // knows the other nodes, through which the API can forward if it is cut off from the leader
	tlsMetrics := prometheus.NewRegistry()
	opts.Gatherer = prometheus.Gatherers{opts.Gatherer, tlsMetrics}
	handler := httpapi.New(served, opts)
	server := httpapi.NewServer(handler)
	if cfg.HTTPTLS != nil {
		l = tls.NewListener(l, tlsConfigWithWaitMetric(cfg.HTTPTLS, tlsMetrics))
		server.ErrorLog = cfg.HTTPTLS.ErrorLog(server.ErrorLog)
		// Idle closes an idle connection if its client certificate is no longer accepted.
		countConnections := server.ConnState
		server.ConnState = func(c net.Conn, s http.ConnState) {
			countConnections(c, s)
			cfg.HTTPTLS.Idle(c, s)
		}
	}
	return server, handler, l
}

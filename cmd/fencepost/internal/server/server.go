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

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/httpapi"
)

// drainBound is how long a stopping node waits for the answers that are on
// their way out.
const drainBound = 5 * time.Second

// exitBroken is the exit status of a node that must not go on: a disk that
// hangs or fails, an entry that it cannot apply.
const exitBroken = 70

// Config is the settings of one node.
type Config struct {
	Node             cluster.Config // HTTPAddr is where it listens
	Limits           httpapi.Limits
	AdvertiseHTTP    string
	HTTPTLS, RaftTLS certs.Files
	AuthFile         string
	InsecureNoAuth   bool
	MemoryLimit      string // such as 512MiB
	JoinOnly         bool
	ProbeAddr        string
	PprofAddr        string
	Log              Log
	Hangups          <-chan os.Signal // see CatchSignals
}

// Log says what is logged, and how.
type Log struct {
	Level string
	JSON  bool
}

// Run runs a node until ctx ends, and logs to writer. It sets up the whole process: its
// garbage collector and its metrics. A node that must not go on exits the process.
func Run(ctx context.Context, c Config, writer *logwriter.Writer) error {
	c.defaultAlone()
	if err := limitMemory(c.MemoryLimit, cgroupLimit()); err != nil {
		return err
	}
	writer.SetJSON(c.Log.JSON)
	log, err := c.Log.newLogger(writer, c.Node.Name, nil)
	if err != nil {
		return err
	}
	c.Node.Logger, c.Node.MemoryUse, c.Node.MeasureMemory = log, memoryUse, runtime.GC
	permissions, err := c.usePermissions(ctx)
	if err != nil {
		return err
	}
	listen := c.Node.HTTPAddr
	c.Node.HTTPAddr = cmp.Or(c.AdvertiseHTTP, listen)
	if err := c.useTLS(); err != nil {
		return err
	}
	if err := c.checkJoinOnly(ctx); err != nil || ctx.Err() != nil {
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

func unwrapped(node *cluster.Node) httpapi.Node { return node }

func (o Log) newLogger(to io.Writer, name string, exclude func(hclog.Level, string, ...any) bool) (hclog.Logger, error) {
	l := hclog.LevelFromString(o.Level)
	if l == hclog.NoLevel {
		return nil, exit.UsageError(fmt.Errorf("log level %q is none of trace, debug, info, warn, error", o.Level))
	}
	return hclog.New(&hclog.LoggerOptions{Name: name, Level: l, JSONFormat: o.JSON, Output: to, Exclude: exclude}), nil
}

// serveNode runs one node until ctx ends. Its API serves what wrap returns.
func serveNode(ctx context.Context, listen, probeAddr string, cfg cluster.Config, opts httpapi.Options, raftMetrics prometheus.Gatherer, flushLog func(), wrap func(*cluster.Node) httpapi.Node) error {
	if !cluster.AwaitHTTPAddr(ctx, cfg.Logger, listen) {
		return nil
	}
	// The API listens first: a node that looks for its cluster must answer.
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
	problems, stopWatching := watchProblems(node, cfg, opts.Access)
	defer stopWatching()
	opts.Gatherer = prometheus.Gatherers{node.Metrics(), withoutStaleGauges(raftMetrics, node), problems}
	server, handler, accepting := serverOf(l, node, wrap(node), cfg, opts)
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
	err = node.Close() // new requests are refused from here on, and told so
	drain, cancel := context.WithTimeout(context.Background(), drainBound)
	defer cancel()
	if drainErr := server.Shutdown(drain); drainErr != nil {
		server.Close()
	}
	<-served
	return err
}

// serverOf is the API of a node, and what serves it.
func serverOf(l net.Listener, node *cluster.Node, served httpapi.Node, cfg cluster.Config, opts httpapi.Options) (*http.Server, *httpapi.Handler, net.Listener) {
	opts.Logger, opts.Version, opts.TLS, opts.Address = cfg.Logger.Named("http"), cfg.Version, cfg.HTTPTLS, cfg.HTTPAddr
	opts.Peers = node
	tlsMetrics := prometheus.NewRegistry()
	opts.Gatherer = prometheus.Gatherers{opts.Gatherer, tlsMetrics}
	handler := httpapi.New(served, opts)
	server := httpapi.NewServer(handler)
	if cfg.HTTPTLS != nil {
		l = tls.NewListener(l, measuredTLS(cfg.HTTPTLS, tlsMetrics))
		server.ErrorLog = cfg.HTTPTLS.ErrorLog(server.ErrorLog)
		count := server.ConnState
		server.ConnState = func(c net.Conn, s http.ConnState) { count(c, s); cfg.HTTPTLS.Idle(c, s) }
	}
	return server, handler, l
}

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"fencepost/cluster"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// drainBound is how long a stopping node waits for the answers that are on
// their way out.
const drainBound = 5 * time.Second

// exitBroken is the exit status of a node that must not go on: a disk that
// hangs or fails, an entry that it cannot apply.
const exitBroken = 70

func newServerCommand(env *environment) *cobra.Command {
	cfg := cluster.DefaultConfig()
	limits := httpapi.DefaultLimits()
	var logLevel, advertiseHTTP, memoryLimit string
	var logJSON bool
	var secure serverTLS
	var authFile, pprofAddr string
	var open bool
	c := &cobra.Command{
		Use:   "server --name NAME --data-dir DIR --http-addr HOST:PORT --raft-addr HOST:PORT --peers URL,URL,URL --expect N",
		Short: "Run one node of a cluster",
		Long: `Run one node of a cluster.

Start all nodes with the same --peers, which include the node's own URL, and the same
--expect. A new node joins its peers' cluster. If there is none, the nodes form one when
all of them have started.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := limitMemory(memoryLimit); err != nil {
				return err
			}
			collectSeldom()
			writer := newLogWriter(env.stderr, logJSON)
			defer writer.flush()
			log, err := newLogger(writer, cfg.Name, logLevel, logJSON, nil)
			if err != nil {
				return err
			}
			cfg.Logger, cfg.Version, cfg.MemoryUse, cfg.MeasureMemory = log, version, memoryUse, runtime.GC
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			listen := cfg.HTTPAddr
			if cmd.Flags().Changed("auth-file") && authFile == "" {
				return usageError(errors.New("--auth-file is empty: leave it out to do without permissions"))
			}
			permissions, err := usePermissions(ctx, authFile, &cfg, &secure, open)
			if err != nil {
				return err
			}
			if advertiseHTTP != "" {
				cfg.HTTPAddr = advertiseHTTP
			}
			if err := secure.apply(&cfg, env.tls, log); err != nil {
				return err
			}
			if pprofAddr != "" {
				stop, err := serveProfiles(pprofAddr)
				if err != nil {
					return err
				}
				defer stop()
			}
			return serveNode(ctx, listen, cfg, httpapi.Options{Limits: limits, Access: permissions}, processMetrics(log), writer.flush)
		},
	}
	f := c.Flags()
	f.StringVar(&cfg.Name, "name", "", "name of this node, for people; unique in the cluster")
	f.StringVar(&cfg.DataDir, "data-dir", "", "directory for this node's log and snapshots")
	f.StringVar(&cfg.HTTPAddr, "http-addr", "127.0.0.1:7001", "host:port to serve the HTTP API on")
	f.StringVar(&cfg.RaftAddr, "raft-addr", "127.0.0.1:7101", "host:port for Raft")
	f.StringVar(&advertiseHTTP, "advertise-http", "", "host:port at which others reach the API, if not --http-addr")
	f.StringVar(&cfg.AdvertiseRaft, "advertise-raft", "", "host:port at which others reach Raft, if not --raft-addr")
	f.StringSliceVar(&cfg.Peers, "peers", nil, "URLs of all nodes, this one included")
	numberFlag(f, &cfg.Expect, "expect", 1, maxCount, "the least number of nodes that form a new cluster; all --peers have to answer")
	durationFlag(f, &cfg.Heartbeat, "heartbeat-timeout", 50*time.Millisecond, time.Minute, "a follower starts an election after hearing nothing from the leader for this long")
	durationFlag(f, &cfg.Election, "election-timeout", 50*time.Millisecond, time.Minute, "start another election if one takes longer than this")
	durationFlag(f, &cfg.LeaderLease, "leader-lease", 20*time.Millisecond, time.Minute, "time without a quorum after which a leader steps down")
	durationFlag(f, &cfg.DiskBound, "disk-bound", 100*time.Millisecond, time.Hour, "exit if a write to the log takes longer than this")
	numberFlag(f, &cfg.SnapshotEntries, "snapshot-entries", 1, wire.MaxNumber, "compact the log after half to all of this many entries; checked every 5s")
	numberFlag(f, &cfg.SnapshotBytes, "snapshot-bytes", 1, wire.MaxNumber, "compact the log after this many bytes, or three times the size of the last snapshot if that is more")
	numberFlag(f, &cfg.TrailingEntries, "trailing-entries", 0, wire.MaxNumber, "entries that a compaction leaves in the log: at least 256, and beyond those at most 32 MiB or the size of the snapshot")
	numberFlag(f, &cfg.MaxLeases, "max-leases", 1, maxCount, "maximum number of leases, including those that ended in the last ten minutes")
	numberFlag(f, &cfg.MaxDataBytes, "max-data-bytes", 1, wire.MaxNumber, "maximum size of all keys and values, in bytes")
	numberFlag(f, &cfg.MaxRequests, "max-requests", 1, maxCount, "requests remembered for their Idempotency-Key, besides 100,000 deletes and releases")
	numberFlag(f, &cfg.MaxQueue, "max-queue", 0, maxCount, "maximum number of waiters for one lease")
	numberFlag(f, &cfg.MaxWaiters, "max-waiters", 0, maxCount, "maximum number of waiters for all leases")
	durationFlag(f, &cfg.WaiterGrace, "waiter-grace", 0, time.Hour, "how long a waiter whose client has gone keeps its place; at least 5s after a change of leader")
	numberFlag(f, &cfg.MaxWatchers, "max-watchers", 0, maxCount, "maximum number of watches at a time")
	numberFlag(f, &limits.ClientOpen, "max-client-open", 1, maxCount, "watches and waiting requests at a time of one client: a principal, or else an address")
	numberFlag(f, &limits.ClientRate, "max-client-rate", 0, maxCount, "requests a second of one client; 0: any number")
	numberFlag(f, &cfg.WatchHistory, "watch-history", 1, maxCount, "events that are kept to resume a watch, and as many renewals; fewer if they average more than 1 KiB")
	f.StringVar(&memoryLimit, "memory-limit", "", "try to use no more memory than this, such as 512MiB: values are refused at 60 % of it, leases at 75 %; without it, 90 % of the control group's limit")
	f.StringVar(&secure.clientCA, "tls-client-ca", "", "PEM file with CA certificates; every client of the API, other nodes too, then needs a certificate signed by one of these CAs")
	f.StringVar(&secure.raftCert, "raft-tls-cert", "", "PEM file of this node's certificate for Raft")
	f.StringVar(&secure.raftKey, "raft-tls-key", "", "PEM file of its key")
	f.StringVar(&secure.raftCA, "raft-tls-ca", "", "PEM file with the certificate of the CA that signs the nodes' Raft certificates, and no others")
	f.StringVar(&authFile, "auth-file", "", "YAML file with principals and permissions: see 'fencepost auth --help'")
	f.BoolVar(&open, "insecure-no-auth", false, "let everybody who reaches this node do everything")
	f.StringVar(&pprofAddr, "pprof-addr", "", "host:port for 'go tool pprof', on this machine only; none by default")
	f.StringVar(&logLevel, "log-level", "info", "trace, debug, info, warn or error")
	f.BoolVar(&logJSON, "log-json", false, "log in JSON")
	return c
}

func newLogger(to io.Writer, name, level string, json bool, exclude func(hclog.Level, string, ...any) bool) (hclog.Logger, error) {
	l := hclog.LevelFromString(level)
	if l == hclog.NoLevel {
		return nil, usageError(fmt.Errorf("log level %q is none of trace, debug, info, warn, error", level))
	}
	return hclog.New(&hclog.LoggerOptions{Name: name, Level: l, JSONFormat: json, Output: to, Exclude: exclude}), nil
}

// serveNode runs one node until ctx ends.
func serveNode(ctx context.Context, listen string, cfg cluster.Config, opts httpapi.Options, raftMetrics prometheus.Gatherer, flushLog func()) error {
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
		log.Error("this node ends itself", "why", why)
		l.Close()
		flushLog()
		os.Exit(exitBroken)
	}
	node, err := cluster.Open(cfg)
	if err != nil {
		l.Close()
		if strings.HasPrefix(err.Error(), "configuration: ") {
			return usageError(err)
		}
		return err
	}
	server, handler := serverOf(node, cfg, opts, raftMetrics)
	defer handler.Close()
	served := make(chan error, 1)
	go func() { served <- serve(l, server, cfg) }()
	log.Info("serving", "http", cfg.HTTPAddr, "raft", cfg.RaftAddr, "data", cfg.DataDir, "version", cfg.Version)
	select {
	case err = <-served:
		return errors.Join(fmt.Errorf("serve HTTP: %w", err), node.Close())
	case <-ctx.Done():
	}
	log.Info("stopping: handing over what can be handed over")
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
func serverOf(node *cluster.Node, cfg cluster.Config, opts httpapi.Options, raftMetrics prometheus.Gatherer) (*http.Server, *httpapi.Handler) {
	opts.Logger, opts.Version, opts.TLS, opts.Address = cfg.Logger.Named("http"), cfg.Version, cfg.HTTPTLS, cfg.HTTPAddr
	opts.Peers = node
	opts.Gatherer = prometheus.Gatherers{node.Metrics(), raftMetrics}
	handler := httpapi.New(node, opts)
	server := httpapi.NewServer(handler)
	if cfg.HTTPTLS != nil {
		server.ErrorLog = cfg.HTTPTLS.ErrorLog(server.ErrorLog)
		count := server.ConnState
		server.ConnState = func(c net.Conn, s http.ConnState) { count(c, s); cfg.HTTPTLS.Idle(c, s) }
	}
	return server, handler
}

func serve(l net.Listener, server *http.Server, cfg cluster.Config) error {
	l = httpapi.Yielding(l)
	if cfg.HTTPTLS != nil {
		l = tls.NewListener(l, cfg.HTTPTLS.ServerConfig())
	}
	return server.Serve(l)
}

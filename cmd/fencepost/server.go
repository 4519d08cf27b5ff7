package main

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/installed"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/server"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// newServerCommand returns 'fencepost server', which runs one node. Its flags fill env.server, and package server
// does the rest.
func newServerCommand(env *environment) *cobra.Command {
	env.server = server.Config{Node: cluster.DefaultConfig(), Limits: httpapi.DefaultLimits()}
	cfg := &env.server
	node, limits := &cfg.Node, &cfg.Limits
	c := &cobra.Command{
		Use:   "server --name NAME --data-dir DIR --http-addr HOST:PORT --raft-addr HOST:PORT --peers URL,URL,URL --expect N",
		Short: "Run one node of a cluster",
		Long: `Run one node of a cluster.

Start all nodes with the same --peers, which include the node's own URL, and the same
--expect. A new node joins its peers' cluster. If there is none, the nodes form one when
all of them have started.

A single node needs only --data-dir and --expect 1. Without --peers, its name is n1 by
default, and it advertises 127.0.0.1 if it listens on all addresses.

Nodes that have moved, even all at once, find each other through --peers. The flag never
changes who is a member.

SIGHUP reloads certificates, CAs and permissions at once. SIGTERM and SIGINT stop the node.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, err := env.serverConfig(cmd.Flags())
			if err != nil {
				return exit.UsageError(err)
			}
			// If the configuration file names the data directory, this machine's systemd unit or container image may
			// keep the node's data in another one. start.Check refuses to start in that case.
			if env.sources.InFile("data-dir") {
				start := installed.Start{Name: node.Name, Config: env.configPath, DataDir: node.DataDir}
				if err := start.Check(cmd.Context()); err != nil {
					return err
				}
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return server.Run(ctx, config, env.stderrQueue)
		},
	}
	f := c.Flags()
	f.StringVar(&node.Name, "name", "", "name of this node, for people; unique in the cluster")
	f.StringVar(&node.DataDir, "data-dir", "", "directory for this node's log and snapshots")
	options.Declare(f, "data-dir", options.Directory)
	f.StringVar(&node.HTTPAddr, "http-addr", "127.0.0.1:7001", "host:port to serve the HTTP API on")
	// ListenAddress makes 'fencepost init' copy a setting to a new node only if that node can listen there, too.
	options.Declare(f, "http-addr", options.ListenAddress)
	f.StringVar(&node.RaftAddr, "raft-addr", "127.0.0.1:7101", "host:port for Raft")
	options.Declare(f, "raft-addr", options.ListenAddress)
	f.StringVar(&cfg.AdvertiseHTTP, "advertise-http", "", "host:port at which others reach the API, if not --http-addr")
	f.StringVar(&node.AdvertiseRaft, "advertise-raft", "", "host:port at which others reach Raft, if not --raft-addr")
	f.StringSliceVar(&node.Peers, "peers", nil, "URLs of all nodes, this one included")
	options.Number(f, &node.Expect, "expect", 1, options.MaxCount, "the least number of nodes that form a new cluster; all --peers have to answer")
	f.BoolVar(&cfg.JoinOnly, "join-only", false, "never form a new cluster: without data, exit unless one of --peers has a cluster")
	options.Duration(f, &node.Heartbeat, "heartbeat-timeout", 50*time.Millisecond, time.Minute, "a follower starts an election after hearing nothing from the leader for this long")
	options.Duration(f, &node.Election, "election-timeout", 50*time.Millisecond, time.Minute, "start another election if one takes longer than this")
	options.Duration(f, &node.LeaderLease, "leader-lease", 20*time.Millisecond, time.Minute, "time without a quorum after which a leader steps down")
	options.Duration(f, &node.DiskBound, "disk-bound", 100*time.Millisecond, time.Hour, "exit if a write to the log takes longer than this")
	options.Number(f, &node.SnapshotEntries, "snapshot-entries", 1, wire.MaxNumber, "write a Raft snapshot and compact the log after at most this many entries; each node picks a random number between half of this and all of it, and checks every 5s")
	options.Size(f, &node.SnapshotBytes, "snapshot-bytes", 1, wire.MaxNumber, "compact the log once it has grown by this size, or three times the size of the last snapshot if that is more")
	options.Number(f, &node.TrailingEntries, "trailing-entries", 0, wire.MaxNumber, "entries that a compaction leaves in the log: at least 256, and beyond those at most 32 MiB or the size of the snapshot")
	options.Number(f, &node.MaxLeases, "max-leases", 1, options.MaxCount, "maximum number of leases, including those that ended in the last ten minutes")
	options.Size(f, &node.MaxDataBytes, "max-data-bytes", 1, wire.MaxNumber, "maximum size of all keys and values, such as 4GiB")
	options.Number(f, &node.MaxRequests, "max-requests", 1, options.MaxCount, "requests remembered for their Idempotency-Key, besides 100,000 deletes and releases")
	options.Number(f, &node.MaxQueue, "max-queue", 0, options.MaxCount, "maximum number of waiters for one lease")
	options.Number(f, &node.MaxWaiters, "max-waiters", 0, options.MaxCount, "maximum number of waiters for all leases")
	options.Duration(f, &node.WaiterGrace, "waiter-grace", 0, time.Hour, "how long a waiter whose client has gone keeps its place; at least 5s after a change of leader")
	options.Number(f, &node.MaxWatchers, "max-watchers", 0, options.MaxCount, "maximum number of watches at a time")
	options.Number(f, &limits.ClientOpen, "max-client-open", 1, options.MaxCount, "watches and waiting requests at a time of one client (a principal, or else an address), and as many streams")
	options.Number(f, &limits.ClientRate, "max-client-rate", 0, options.MaxCount, "requests a second of one client; 0: any number")
	options.Number(f, &node.WatchHistory, "watch-history", 1, options.MaxCount, "events that are kept to resume a watch, and as many renewals; fewer if they average more than 1 KiB")
	options.Size(f, &node.MaxHistoryBytes, "max-history-bytes", 0, cluster.MaxHistoryBytes, "disk space for past holders and refused writes: from 16MiB to 2GiB, or 0 to keep none")
	f.StringVar(&cfg.MemoryLimit, "memory-limit", "", "try to use no more memory than this, such as 512MiB: values are refused at 60 % of it, leases at 75 %; without it, 90 % of the control group's limit or of the machine's memory")
	f.StringVar(&cfg.HTTPTLS.ClientCA, "tls-client-ca", "", "PEM file with CA certificates; every client of the API, other nodes too, then needs a certificate signed by one of these CAs")
	options.Declare(f, "tls-client-ca", options.File, options.CA, options.SafetyCheck)
	f.StringVar(&cfg.RaftTLS.Cert, "raft-tls-cert", "", "PEM file of this node's certificate for Raft")
	options.Declare(f, "raft-tls-cert", options.File, options.PrivateKey, options.SafetyCheck)
	f.StringVar(&cfg.RaftTLS.Key, "raft-tls-key", "", "PEM file of its key")
	options.Declare(f, "raft-tls-key", options.File, options.PrivateKey, options.SafetyCheck)
	f.StringVar(&cfg.RaftTLS.CA, "raft-tls-ca", "", "PEM file with the certificate of the CA that signs the nodes' Raft certificates, and no others")
	options.Declare(f, "raft-tls-ca", options.File, options.CA, options.SafetyCheck)
	f.StringVar(&cfg.AuthFile, "auth-file", "", "YAML file with principals and permissions: see 'fencepost auth --help'")
	options.Declare(f, "auth-file", options.File, options.SafetyCheck, options.HandlesEmpty)
	f.BoolVar(&cfg.InsecureNoAuth, "insecure-no-auth", false, "let everybody who reaches this node do everything")
	f.StringVar(&cfg.ProbeAddr, "probe-addr", "", "host:port that serves only /livez and /readyz, without TLS, for probes that have no client certificate; none by default")
	options.Declare(f, "probe-addr", options.ListenAddress)
	f.StringVar(&cfg.PprofAddr, "pprof-addr", "", "host:port for 'go tool pprof', on this machine only; none by default")
	options.Declare(f, "pprof-addr", options.ListenAddress)
	addLogFlags(f, &cfg.Log, "info")
	notOnWindows(c, "lock and sync a data directory")
	// UsesTLS: although the server is no client, it uses the global TLS flags, for its API.
	return options.DeclareCommand(c, options.Local, options.UsesTLS, options.NoJSON, options.QueuesMessages)
}

// serverConfig combines the server's own flags with the global TLS flags into a server.Config. It refuses an empty
// --auth-file or --peers.
func (e *environment) serverConfig(f *pflag.FlagSet) (server.Config, error) {
	cfg := e.server
	if f.Changed("auth-file") && cfg.AuthFile == "" {
		return cfg, errors.New("--auth-file is empty: leave it out to do without permissions")
	}
	// An empty --peers often comes from a script's unset variable. Treating it as absent could make a node that was
	// meant to join a cluster form one of its own.
	_, inEnvironment := os.LookupEnv(options.Variable("peers"))
	if len(cfg.Node.Peers) == 0 && (f.Changed("peers") || inEnvironment) {
		return cfg, errors.New("--peers (or FENCEPOST_PEERS) is empty: name all nodes, or leave it out for a single node")
	}
	cfg.Node.Version = describeBuild().Version
	cfg.HTTPTLS.Cert = e.tls.Cert
	cfg.HTTPTLS.Key = e.tls.Key
	cfg.HTTPTLS.CA = e.tls.CA
	cfg.Hangups = e.hangups
	return cfg, nil
}

// addLogFlags adds --log-level and --log-json, which 'server' and 'dev' share.
func addLogFlags(f *pflag.FlagSet, log *server.Log, defaultLevel string) {
	f.StringVar(&log.Level, "log-level", defaultLevel, "trace, debug, info, warn or error")
	options.DeclareChoices(f, "log-level", "trace", "debug", "info", "warn", "error")
	f.BoolVar(&log.JSON, "log-json", false, "log in JSON")
}

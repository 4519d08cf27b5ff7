package main

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/server"
	"fencepost/cmd/fencepost/internal/stream"
)

const (
	devHTTPPort = 7001 // the first node's port; the other nodes use the next ones
	devMaxNodes = 5
)

func newDevCommand(env *environment) *cobra.Command {
	cfg := server.DevConfig{Nodes: 3, Port: devHTTPPort, WatchHistory: cluster.DefaultConfig().WatchHistory, Version: describeBuild().Version}
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster in one process on this machine, for trying things out",
		Long: `Run a whole cluster in one process on this machine, for trying things out. The nodes serve
HTTP on ports 7001, 7002 and so on, and Raft on ports 100 above. Without --data-dir the
data goes away when the process ends. Its fencing tokens are small, and begin again with
the data, so never use it for real work.

A test starts it with --port 0 -o json --exit-with-parent. It then picks free ports, and
prints one line when it is ready: {"endpoints":["http://127.0.0.1:41234"]}. With
--data-dir it keeps its data, but gets other ports at each start. The clients' test
fixtures do all this for you: see docs/guide/testing.md.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.JSON = env.output == outputJSON
			if err := checkDev(env, cfg); err != nil {
				return exit.UsageError(err)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return server.RunDev(ctx, cfg, env.stdin, env.stdout, env.stderrQueue) // a slow reader of the log can't block the nodes
		},
	}
	options.Number(c.Flags(), &cfg.Nodes, "nodes", 1, devMaxNodes, "how many nodes")
	// A node's Raft port is its HTTP port plus server.DevRaftPort. The upper limit keeps all these ports below 65536.
	options.Number(c.Flags(), &cfg.Port, "port", 0, 1<<16-1-server.DevRaftPort-devMaxNodes, "HTTP port of the first node; 0 picks free ports for all")
	options.Number(c.Flags(), &cfg.WatchHistory, "watch-history", 1, options.MaxCount, "events that are kept to resume a watch, and as many renewals")
	c.Flags().StringVar(&cfg.DataDir, "data-dir", "", "directory that keeps the data")
	options.Declare(c.Flags(), "data-dir", options.Directory)
	c.Flags().BoolVar(&cfg.ExitWithParent, "exit-with-parent", false, "stop when standard input ends: give it a pipe, which closes however the parent ends")
	c.Flags().BoolVar(&cfg.Control, "control", false, "for test fixtures: like --exit-with-parent, and take requests on standard input that revoke leases and replace their holders")
	addLogFlags(c.Flags(), &cfg.Log, "error")
	notOnWindows(c, "lock and sync a data directory")
	return options.DeclareCommand(c, options.Local, options.QueuesMessages)
}

// checkDev refuses settings that can't work together.
func checkDev(env *environment, cfg server.DevConfig) error {
	// With either flag, the cluster stops when stdin reaches its end.
	readsStdin := cfg.ExitWithParent || cfg.Control
	switch {
	case cfg.Control && (cfg.Nodes != 1 || !cfg.JSON):
		return errors.New("--control needs --nodes 1 and -o json")
	case readsStdin && env.configPath == stream.Stdio:
		return errors.New("--config has already read standard input, whose end would stop the cluster: give it a file")
	case readsStdin && stream.RefersTo(os.DevNull, env.stdin):
		return errors.New("standard input is " + os.DevNull + ", so the cluster would stop at once: give it a pipe that the parent keeps open")
	}
	return nil
}

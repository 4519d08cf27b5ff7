package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"fencepost/cluster"
	"fencepost/httpapi"
)

const (
	devHTTPPort = 7001 // of the first node; the others follow
	devRaftPort = 100  // above those
	devMaxNodes = 5

	// trialDiskBound is --disk-bound for dev and demo. Their nodes share one disk, so a
	// node that exits when it is slow would help nobody.
	trialDiskBound = time.Hour
)

func newDevCommand(env *environment) *cobra.Command {
	nodes, port, watchHistory := 3, devHTTPPort, cluster.DefaultConfig().WatchHistory
	var dataDir, logLevel string
	var logJSON bool
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster in one process on this machine, for trying things out",
		Long: `Run a whole cluster in one process on this machine, for trying things out. The nodes serve
HTTP on ports 7001, 7002 and so on, and Raft on ports 100 above. Without --data-dir the
data goes away when the process ends.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dataDir == "" {
				tmp, err := os.MkdirTemp("", "fencepost-dev-")
				if err != nil {
					return fmt.Errorf("make a directory for the data: %w", err)
				}
				defer os.RemoveAll(tmp)
				dataDir = tmp
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return runDev(ctx, env, nodes, port, watchHistory, dataDir, logLevel, logJSON)
		},
	}
	numberFlag(c.Flags(), &nodes, "nodes", 1, devMaxNodes, "how many nodes")
	numberFlag(c.Flags(), &port, "port", 1, 1<<16-1-devRaftPort-devMaxNodes, "HTTP port of the first node")
	numberFlag(c.Flags(), &watchHistory, "watch-history", 1, maxCount, "events that are kept to resume a watch, and as many renewals")
	c.Flags().StringVar(&dataDir, "data-dir", "", "directory that keeps the data")
	c.Flags().StringVar(&logLevel, "log-level", "error", "trace, debug, info, warn or error")
	c.Flags().BoolVar(&logJSON, "log-json", false, "log in JSON")
	return c
}

func runDev(ctx context.Context, env *environment, nodes, port, watchHistory int, dataDir, logLevel string, logJSON bool) error {
	var peers []string
	for i := range nodes {
		peers = append(peers, fmt.Sprintf("http://127.0.0.1:%d", port+i))
	}
	writer := newLogWriter(env.stderr, logJSON)
	defer writer.flush()
	exclude := missesNode
	if hclog.LevelFromString(logLevel) < hclog.Error { // who asks for more gets everything
		exclude = nil
	}
	log, err := newLogger(writer, "dev", logLevel, logJSON, exclude)
	if err != nil {
		return err
	}
	interrupted := ctx
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	context.AfterFunc(interrupted, func() {
		log.SetLevel(hclog.Off) // nodes that stop together miss each other loudly
		stop()
	})
	raft := processMetrics(log)
	collectSeldom()
	errs := make([]error, nodes)
	var wg sync.WaitGroup
	for i := range nodes {
		cfg := cluster.DefaultConfig()
		cfg.Name = fmt.Sprintf("n%d", i+1)
		cfg.DataDir = filepath.Join(dataDir, cfg.Name)
		cfg.HTTPAddr = fmt.Sprintf("127.0.0.1:%d", port+i)
		cfg.RaftAddr = fmt.Sprintf("127.0.0.1:%d", port+devRaftPort+i)
		cfg.Peers, cfg.Expect = peers, nodes
		cfg.WatchHistory, cfg.DiskBound = watchHistory, trialDiskBound
		cfg.Logger, cfg.Version = log.Named(cfg.Name), version
		wg.Go(func() {
			if errs[i] = serveNode(ctx, cfg.HTTPAddr, cfg, httpapi.Options{}, raft, writer.flush); errs[i] != nil {
				stop() // one node that cannot run ends them all, with the reason
			}
		})
	}
	if awaitReady(ctx, peers) {
		printDevHelp(env, peers, dataDir)
	}
	wg.Wait()
	for _, err := range errs {
		if errors.Is(err, syscall.EADDRINUSE) {
			err = fmt.Errorf("%w (perhaps of a cluster that 'make cluster' has started; 'scripts/cluster.sh stop' stops it)", err)
		}
		if err != nil { // the others most likely say the same
			return err
		}
	}
	fmt.Fprintln(env.stdout, "\nstopped") // behind the ^C of the terminal
	return nil
}

// missesNode says whether a message of Raft only reports a timeout, a closed connection or
// an election. All nodes are in this process, so the cause is their start, their stop or a
// busy machine, and Raft retries. Errors of the disk and the state machine have other messages.
func missesNode(_ hclog.Level, message string, _ ...any) bool {
	return slices.ContainsFunc([]string{
		"failed to make request", "failed to heartbeat", "failed to appendEntries", "failed to pipeline", "failed to start pipeline",
		"failed to decode incoming command", "failed to flush response", "peer has newer term",
	}, func(begin string) bool {
		return strings.HasPrefix(message, begin)
	})
}

// awaitReady waits until all nodes serve, or ctx ends.
func awaitReady(ctx context.Context, urls []string) bool {
	t := time.NewTicker(50 * time.Millisecond)
	defer t.Stop()
	for _, url := range urls {
		for !ready(ctx, url) {
			select {
			case <-ctx.Done():
				return false
			case <-t.C:
			}
		}
	}
	return true
}

func ready(ctx context.Context, url string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/readyz", nil)
	if err != nil {
		return false
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func printDevHelp(env *environment, peers []string, dataDir string) {
	fmt.Fprintf(env.stdout, `A cluster of %d nodes is ready (data in %s). In another terminal, try:

  curl -X POST %[3]s/v1/leases/db/acquire -d '{"holder":"me","ttl_ms":60000}'
  curl -X PUT  %[3]s/v1/kv/greeting -H 'Fencing-Token: <the token>' -d hello
  curl         %[3]s/v1/kv/greeting
  curl         %[3]s/v1/cluster
  curl -N      '%[3]s/v1/watch?from=1'

Or open %[3]s in a browser.

`, len(peers), dataDir, peers[0])
	fmt.Fprintln(env.stdout, "Everybody on this machine may use it.\nCtrl-C stops it.")
}

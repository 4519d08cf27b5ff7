package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi"
)

// This file implements 'fencepost dev', which runs all nodes of a cluster in one process.

const (
	// DevRaftPort is added to a dev node's HTTP port to get its Raft port.
	DevRaftPort = 100

	// TrialDiskBound is the --disk-bound of 'fencepost dev' and 'fencepost demo': how long a write to the log may take
	// before the node exits. It is very long because their nodes share one disk, so no other node could do better.
	TrialDiskBound = time.Hour
)

// DevConfig holds the settings of 'fencepost dev'.
type DevConfig struct {
	Nodes, WatchHistory int    // how many nodes to run, and how many events each keeps for watches
	Port                int    // the first node's HTTP port; the others follow it. 0 chooses free ports
	DataDir             string // if empty, a temporary directory is used
	Version             string
	Log                 Log
	JSON                bool // print one line of JSON with the endpoints, instead of the instructions
	ExitWithParent      bool // stop the cluster when stdin is closed
	Control             bool // like ExitWithParent, and also answer test fixtures' requests on stdin; needs JSON and one node
}

// RunDev runs the cluster of 'fencepost dev' until ctx is done, and prints how to use it to stdout. There are no
// files to reload, so SIGHUP stops it.
func RunDev(ctx context.Context, c DevConfig, stdin io.Reader, stdout io.Writer, writer *logwriter.Writer) error {
	defer surviveBrokenPipes()() // SIGPIPE would kill the process before it deletes the temporary data
	ctx, release := stopOnHangup(ctx)
	defer release()
	if c.DataDir == "" {
		tmp, err := os.MkdirTemp("", "fencepost-dev-")
		if err != nil {
			return fmt.Errorf("make a temporary directory for the data (TMPDIR says where, or give --data-dir): %w", err)
		}
		defer os.RemoveAll(tmp)
		c.DataDir = tmp
	}
	nodes, err := c.nodeConfigs()
	if err != nil {
		return err
	}
	peers := nodes[0].Peers
	writer.SetJSON(c.Log.JSON)
	log, err := c.newLogger(writer)
	if err != nil {
		return err
	}
	// The cluster stops in two steps, so that logging is off before the nodes begin to stop. First, interrupted is
	// cancelled, by the caller's ctx or by the end of stdin. That turns off the log, and then cancels the new ctx
	// below, on which the nodes run.
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	context.AfterFunc(interrupted, func() {
		log.SetLevel(hclog.Off) // nodes that stop together would log errors about each other
		stop()
	})
	sharedMetrics := processMetrics(log)
	input := newDevInput(c, stdin)
	errs := make([]error, c.Nodes+1) // one for each node, and a last one for reading stdin
	var wg sync.WaitGroup
	for i, cfg := range nodes {
		cfg.Logger = log.Named(cfg.Name)
		wg.Go(func() {
			const noProbeAddr = ""
			errs[i] = serveNode(ctx, cfg.HTTPAddr, noProbeAddr, cfg, httpapi.Options{}, sharedMetrics, writer.CatchUp, input.wrap)
			if errs[i] != nil {
				stop() // if one node fails, stop all of them
			}
		})
	}
	announced := make(chan struct{})
	if c.ExitWithParent || c.Control {
		wg.Go(func() {
			// The endpoints must be printed before any answer to a control request.
			errs[c.Nodes] = input.serveUntilClosed(ctx, writerAfter{announced, stdout})
			interrupt()
		})
	}
	if AwaitReady(ctx, peers) {
		// Interruptible prints in the background, and returns early if ctx is done. So a stalled reader of stdout can't
		// keep the cluster from stopping.
		_, _ = stream.Interruptible(ctx, func() (none struct{}, err error) {
			c.announce(stdout, peers)
			return none, nil
		})
	}
	close(announced)
	wg.Wait()
	// Writes to a logwriter never block, and Flush waits only briefly for a stalled reader.
	finalOutput := logwriter.New(stdout)
	defer finalOutput.Flush()
	return c.reportStop(finalOutput, cmp.Or(errs...)) // report only the first error: the others most likely have the same cause
}

// newLogger returns the logger of all nodes. If only errors are logged, it hides Raft's harmless errors about a node
// that it could not reach.
func (c DevConfig) newLogger(writer *logwriter.Writer) (hclog.Logger, error) {
	if hclog.LevelFromString(c.Log.Level) < hclog.Error {
		return c.Log.newLogger(writer, "dev")
	}
	return c.Log.newLoggerExcluding(writer, "dev", isHarmlessRaftError)
}

// reportStop prints that the cluster has stopped. If err is not nil, it returns err instead, with a hint if a port was
// in use.
func (c DevConfig) reportStop(stdout io.Writer, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w (perhaps of a cluster that 'make cluster' has started; 'scripts/cluster.sh stop' stops it)", err)
	}
	if err != nil {
		return err
	}
	if !c.JSON {
		fmt.Fprintln(stdout, "\nstopped") // the newline ends the line on which the terminal has echoed ^C
	}
	return nil
}

// nodeConfigs returns the settings of all nodes, without their loggers.
func (c DevConfig) nodeConfigs() ([]cluster.Config, error) {
	raftPort := 0
	if c.Port != 0 {
		raftPort = c.Port + DevRaftPort
	}
	httpAddrs, err := devAddresses(c.Nodes, c.Port)
	if err != nil {
		return nil, err
	}
	raftAddrs, err := devAddresses(c.Nodes, raftPort)
	if err != nil {
		return nil, err
	}
	var peers []string
	for _, address := range httpAddrs {
		peers = append(peers, "http://"+address)
	}
	var nodes []cluster.Config
	for i := range c.Nodes {
		cfg := cluster.DefaultConfig()
		cfg.Name = fmt.Sprintf("n%d", i+1)
		cfg.DataDir = filepath.Join(c.DataDir, cfg.Name)
		cfg.HTTPAddr, cfg.RaftAddr = httpAddrs[i], raftAddrs[i]
		cfg.Peers, cfg.Expect = peers, c.Nodes
		cfg.WatchHistory, cfg.DiskBound = c.WatchHistory, TrialDiskBound
		cfg.SmallTokens = true
		cfg.Version = c.Version
		nodes = append(nodes, cfg)
	}
	return nodes, nil
}

// announce prints that the cluster is ready. It ignores write errors, so the cluster keeps running if stdout is closed.
func (c DevConfig) announce(stdout io.Writer, peers []string) {
	if c.JSON {
		_ = json.NewEncoder(stdout).Encode(map[string][]string{"endpoints": peers})
		return
	}
	printDevHelp(stdout, peers, c.DataDir)
}

// isHarmlessRaftError reports whether a log message of Raft is only about a timeout, a closed connection or an
// election. All nodes are in this process, so the cause is their start, their stop or a busy machine, and Raft retries.
// Errors of the disk and the state machine have other messages.
func isHarmlessRaftError(_ hclog.Level, message string, _ ...any) bool {
	return slices.ContainsFunc([]string{
		"failed to make request", "failed to heartbeat", "failed to appendEntries", "failed to pipeline", "failed to start pipeline",
		"failed to decode incoming command", "failed to flush response", "peer has newer term",
	}, func(begin string) bool {
		return strings.HasPrefix(message, begin)
	})
}

// AwaitReady waits until all nodes are ready. It returns false if ctx is done first.
func AwaitReady(ctx context.Context, urls []string) bool {
	for _, url := range urls {
		for !ready(ctx, url) {
			select {
			case <-ctx.Done():
				return false
			case <-time.After(50 * time.Millisecond):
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

func printDevHelp(stdout io.Writer, peers []string, dataDir string) {
	fmt.Fprintf(stdout, `A cluster of %d nodes is ready (data in %s). In another terminal, try:

  export no_proxy="127.0.0.1,$no_proxy"
  curl -f      %[3]s/v1/leases/db/acquire -d '{"holder":"me","ttl_ms":60000}'

Status 409 means that somebody else holds the lease. If you got a token, go on:

  curl -X PUT  %[3]s/v1/kv/greeting -H 'Fencing-Token: <the token>' -d hello
  curl         %[3]s/v1/kv/greeting
  curl         %[3]s/v1/cluster
  curl -N      '%[3]s/v1/watch?from=1'

Or open %[3]s in a browser.

`, len(peers), dataDir, peers[0])
	fmt.Fprintln(stdout, "Everybody on this machine may use it.\nCtrl-C stops it.")
}

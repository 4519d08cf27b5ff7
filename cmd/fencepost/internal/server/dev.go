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

const (
	// DevRaftPort is how far the Raft ports are above the HTTP ports.
	DevRaftPort = 100

	// TrialDiskBound is --disk-bound for dev and demo. Their nodes share one disk, so a
	// node that exits when it is slow would help nobody.
	TrialDiskBound = time.Hour
)

// DevConfig is the settings of a cluster in one process.
type DevConfig struct {
	Nodes, WatchHistory int
	Port                int    // for HTTP, of the first node; the others follow. 0: free ports
	DataDir             string // "": a temporary one
	Version             string
	Log                 Log
	JSON                bool // stdout gets one line with the endpoints, and no text for people
	ExitWithParent      bool // the end of stdin stops the cluster
	Control             bool // likewise, and stdin has requests for package control. It needs JSON and one node
}

// RunDev is Run for such a cluster. It tells stdout how to use it. It has no files to reload, so
// SIGHUP stops it.
func RunDev(ctx context.Context, c DevConfig, stdin io.Reader, stdout io.Writer, writer *logwriter.Writer) error {
	defer surviveBrokenPipes()() // or the data would stay behind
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
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	context.AfterFunc(interrupted, func() {
		log.SetLevel(hclog.Off) // nodes that stop together miss each other loudly
		stop()
	})
	raft := processMetrics(log)
	input := newDevInput(c, stdin)
	errs := make([]error, c.Nodes+1) // the last is that of the input
	var wg sync.WaitGroup
	for i, cfg := range nodes {
		cfg.Logger = log.Named(cfg.Name)
		wg.Go(func() {
			if errs[i] = serveNode(ctx, cfg.HTTPAddr, "", cfg, httpapi.Options{}, raft, writer.CatchUp, input.wrap); errs[i] != nil {
				stop() // one node that cannot run ends them all, with the reason
			}
		})
	}
	announced := make(chan struct{})
	if c.ExitWithParent || c.Control {
		wg.Go(func() {
			errs[c.Nodes] = input.read(ctx, writerAfter{announced, stdout})
			interrupt()
		})
	}
	if AwaitReady(ctx, peers) {
		// A reader that stalls must not keep the cluster from stopping.
		_, _ = stream.Interruptible(ctx, func() (none struct{}, err error) {
			c.announce(stdout, peers)
			return none, nil
		})
	}
	close(announced)
	wg.Wait()
	last := logwriter.New(stdout)
	defer last.Flush()
	return c.reportStop(last, cmp.Or(errs...)) // the other errors most likely say the same
}

// newLogger returns the logger of all nodes. It hides that they miss each other, unless more than errors is asked for.
func (c DevConfig) newLogger(writer *logwriter.Writer) (hclog.Logger, error) {
	if hclog.LevelFromString(c.Log.Level) < hclog.Error {
		return c.Log.newLogger(writer, "dev", nil)
	}
	return c.Log.newLogger(writer, "dev", missesNode)
}

// reportStop says that the cluster has stopped, or explains the error that stopped it.
func (c DevConfig) reportStop(stdout io.Writer, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w (perhaps of a cluster that 'make cluster' has started; 'scripts/cluster.sh stop' stops it)", err)
	}
	if err != nil {
		return err
	}
	if !c.JSON {
		fmt.Fprintln(stdout, "\nstopped") // behind the ^C of the terminal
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
		cfg.Version = c.Version
		nodes = append(nodes, cfg)
	}
	return nodes, nil
}

// announce says that the cluster is ready. It keeps running if nobody reads that.
func (c DevConfig) announce(stdout io.Writer, peers []string) {
	if c.JSON {
		_ = json.NewEncoder(stdout).Encode(map[string][]string{"endpoints": peers})
		return
	}
	printDevHelp(stdout, peers, c.DataDir)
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

// AwaitReady waits until all nodes serve, or ctx ends.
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

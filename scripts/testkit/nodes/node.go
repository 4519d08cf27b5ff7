package nodes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"fencepost/httpapi/wire"
)

// requestTimeout is longer than a node waits for the others when it is asked for the cluster's status.
const requestTimeout = 1500 * time.Millisecond

// nextTimeout doubles the timeout of a poll after it has expired, so that an overloaded node gets time to answer.
func nextTimeout(timeout time.Duration, err error) time.Duration {
	if errors.Is(err, context.DeadlineExceeded) {
		return min(2*timeout, replyTimeout)
	}
	return timeout
}

// A Node is one server. Its fields may be changed while it is down, and apply from the next start.
type Node struct {
	Process
	Program    string
	Dir        string   // the data directory
	HTTP, Raft string   // host:port
	Flags      []string // after those for the fields above; they include --peers and --expect
	Env        []string // added to this process's environment
	UID        int      // the user and group to run as; 0: this process's
	// Wrap, if set, changes or replaces the command before each start.
	Wrap func(*exec.Cmd) *exec.Cmd

	access *Access // nil: plain HTTP, without a token
}

// URL is the address of the node's API.
func (n *Node) URL() string {
	if n.access != nil && n.access.TLS != nil {
		return "https://" + n.HTTP
	}
	return "http://" + n.HTTP
}

// Args are the arguments of the program.
func (n *Node) Args() []string {
	return slices.Concat([]string{"server", "--name", n.Name, "--data-dir", n.Dir, "--http-addr", n.HTTP, "--raft-addr", n.Raft}, n.Flags)
}

// SetPeers replaces the value of --peers.
func (n *Node) SetPeers(urls []string) {
	n.Flags[slices.Index(n.Flags, "--peers")+1] = strings.Join(urls, ",")
}

// Command returns the command that Start would run.
func (n *Node) Command() *exec.Cmd {
	cmd := exec.Command(n.Program, n.Args()...)
	cmd.Env = append(os.Environ(), n.Env...)
	if n.Wrap != nil {
		cmd = n.Wrap(cmd)
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	if n.UID != 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(n.UID), Gid: uint32(n.UID)}
	}
	return cmd
}

// Start starts the node, and does not wait until it is ready.
func (n *Node) Start() error {
	if _, err := os.Stat(n.Dir); n.UID != 0 && errors.Is(err, os.ErrNotExist) { // that user may not create it
		if err := errors.Join(os.Mkdir(n.Dir, 0o700), os.Chown(n.Dir, n.UID, n.UID)); err != nil {
			return err
		}
	}
	return n.Launch(n.Command(), false)
}

// WaitReady waits until /readyz says yes. It fails at once if the node exits.
func (n *Node) WaitReady(ctx context.Context) error {
	timeout := requestTimeout
	for {
		if !n.Running() {
			return fmt.Errorf("%s exited before it was ready (%v); %s ends with:\n%s", n.Name, n.ExitState(), n.Log, lastLines(n.LogTail()))
		}
		_, err := n.get(ctx, "/readyz", timeout)
		if err == nil {
			return nil
		}
		timeout = nextTimeout(timeout, err)
		if !sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("%s did not get ready: %w", n.Name, err)
		}
	}
}

func lastLines(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-5):], "\n")
}

// Status returns the node's view of the cluster.
func (n *Node) Status(ctx context.Context) (*wire.Cluster, error) {
	return n.status(ctx, requestTimeout)
}

func (n *Node) status(ctx context.Context, timeout time.Duration) (*wire.Cluster, error) {
	body, err := n.get(ctx, "/v1/cluster", timeout)
	if err != nil {
		return nil, err
	}
	status := new(wire.Cluster)
	if err := json.Unmarshal(body, status); err != nil {
		return nil, fmt.Errorf("status of %s: %w", n.Name, err)
	}
	return status, nil
}

// Get sends one request as the admin, on a new connection and with a short timeout, as suits polling.
// Any status but 200 is an error.
func (n *Node) Get(ctx context.Context, path string) ([]byte, error) {
	return n.get(ctx, path, requestTimeout)
}

func (n *Node) get(ctx context.Context, path string, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL()+path, nil)
	if err != nil {
		return nil, err
	}
	access := cmp.Or(n.access, new(Access))
	if access.Token != "" {
		req.Header.Set("Authorization", "Bearer "+access.Token)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, TLSClientConfig: access.TLS}).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s at %s: %s: %s", path, n.Name, resp.Status, body)
	}
	return body, err
}
